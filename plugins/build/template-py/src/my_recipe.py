"""my-recipe: allows at most `limit` hits of a key in any window of `window-ms`.

State: one znode for each key, with the times of its newest hits.
"""

from quorate_recipe import Failure, call, context, integer, key, query, recipe, tree

recipe("my-recipe", "0.1.0")

LIMIT = integer(1, 1000, 10)


def times_of(key: str) -> list[int]:
    if key in ("status", "events"):
        raise Failure("bad-arguments", f"the znode {key} belongs to the server; use another key")
    return tree.get(key) or []


@call("allowed, and left or retry-ms", key=key, limit=LIMIT, window_ms=integer(1, 86_400_000, 1000))
def hit(key: str, limit: int, window_ms: int) -> dict[str, int]:
    now = context.now()
    times = [time for time in times_of(key) if time + window_ms > now]
    if len(times) >= limit:
        return {"allowed": False, "retry-ms": times[-limit] + window_ms - now}

    # After the window, the znode has no meaning any more, so it expires by itself.
    times.append(now)
    tree.delete(key)
    tree.create(key, times, ttl_ms=window_ms)
    return {"allowed": True, "left": limit - len(times)}


@query("hits: their times, oldest first", key=key)
def hits(key: str) -> dict[str, list[int]]:
    return {"hits": times_of(key)}


@query("fails if a key has too many hits; `quorate recipe sim` checks it", limit=LIMIT)
def invariant(limit: int) -> None:
    for znode in tree.scan(""):
        # The znode `status` belongs to the server.
        if znode.name != "status" and len(znode.value) > limit:
            raise Failure("internal", f"{znode.name} has {len(znode.value)} hits")
