"""A recipe that uses the whole contract, and makes the mistakes that authors make.

`probe.ts` does the same. The tests find the lines of mistakes by their comments.
"""

from collections.abc import Callable
from typing import Any

from quorate_recipe import (
    ClosedSession,
    Data,
    Failure,
    LostCall,
    TreeError,
    Wait,
    any_json,
    call,
    calls,
    context,
    decode,
    encode,
    events,
    flag,
    integer,
    key,
    list_of,
    number,
    on_call_lost,
    on_init,
    on_session_closed,
    on_timer,
    one_of,
    optional,
    proposals,
    query,
    raw,
    recipe,
    text,
    timers,
    tree,
    wait_ms,
    waits,
)

recipe("probe", "1.0.0")

PATH = text(200)
SMALL = integer(0, 1_000_000)
counted = 0


def descend(depth: int) -> int:
    return 0 if depth == 0 else 1 + descend(depth - 1)  # line: recursion


def fail() -> None:
    raise ValueError("on purpose")  # line: thrown


def note(entry: Any) -> None:
    """Records that a hook has run."""
    tree.create_sequential("hooks/", entry)


def loop() -> None:
    while True:
        pass


def cycle() -> list[Any]:
    own: list[Any] = []
    own.append(own)
    return own


async def later() -> int:
    return 1


MISTAKES: dict[str, Callable[[], Any]] = {
    "exception": lambda: fail(),  # line: caller
    "tree": lambda: tree.create("no/parent"),  # line: tree
    "loop": loop,
    "memory": lambda: len(bytearray(64 << 20)),
    "nan": lambda: float("nan"),
    "set": set,
    "cycle": cycle,
    "path": lambda: tree.get(5),  # type: ignore[arg-type]  # line: path
    "wait": lambda: Wait("line"),
    "promise": later,
}


@query(
    "its arguments",
    key=key,
    count=integer(1, 10, 3),
    ratio=number(0, 1, 0.5),
    short_text=optional(text(3)),
    size=optional(one_of("small", "large")),
    ids=optional(list_of(SMALL, 2)),
    forced=flag,
)
def arguments(**given: Any) -> list[Any]:
    return list(given.values())


@call(value=any_json)
def echo(value: Any) -> dict[str, Any]:
    return {"value": decode(encode(value))}


@call()
def count() -> dict[str, int]:
    global counted
    counted += 1
    return {"counted": counted}


@call()
def random() -> list[float]:
    return [context.random(), context.random()]


@call()
def context_() -> dict[str, Any]:
    print("a line for", context.instance())
    caller = context.caller()
    return {
        "now": context.now(),
        "zxid": context.zxid(),
        "session": context.session(),
        "cxid": caller and caller.cxid,
        "alive": [context.is_alive(context.session()), context.is_alive(0)],
        "instance": context.instance(),
        "config": context.config().value,
        "writes": context.budget().writes,
    }


@call(path=PATH, value=any_json, ephemeral=flag, ttl_ms=optional(SMALL))
def create(path: str, value: Any, ephemeral: bool, ttl_ms: int | None) -> None:
    tree.create(path, value, session=context.session() if ephemeral else None, ttl_ms=ttl_ms)


@call(path=PATH, value=any_json, version=SMALL)
def set_(path: str, value: Any, version: int) -> dict[str, Any]:
    try:
        tree.set(path, value, version=version)
    except TreeError as error:
        return {"error": error.code}
    return {"error": None}


@call(path=PATH, all=flag)
def delete(path: str, all: bool) -> list[int]:
    return [tree.delete_tree(path) if all else tree.delete(path)]


@query(path=PATH)
def stat(path: str) -> list[Any]:
    stat = tree.stat(path)
    return [tree.exists(path), stat and [stat.version, stat.children, stat.length, stat.session]]


@query(path=PATH, after=optional(PATH), limit=SMALL)
def list_(path: str, after: str | None, limit: int) -> dict[str, Any]:
    return {
        "names": tree.children(path, after=after, limit=limit),
        "values": [znode.value for znode in tree.scan(path, after=after, limit=limit)],
    }


@query()
def write_in_query() -> None:
    tree.put("written", 1)


@call()
def refuse() -> None:
    tree.put("undone", 1)
    events.emit("undone", 1)
    raise Failure("conflict", "refused on purpose")


@call(data=raw)
def put_bytes(data: bytes) -> bytes:
    tree.put("bytes", data)
    return bytes(reversed(data))


@query(data=raw)
def get_bytes(data: bytes) -> bytes | None:
    znode = tree.node("bytes")
    return znode.raw if znode else None


@waits(tag=key, wait_ms=wait_ms)
def wait(tag: str, wait_ms: int | None) -> Wait:
    return Wait(tag, ms=wait_ms, note=[tag])


@call(tag=key, fail=flag)
def wake(tag: str, fail: bool) -> list[bool]:
    if fail:
        return [calls.fail(one.id, Failure("not-found", "gone")) for one in calls.waiting(tag)]
    return [calls.complete(one.id, {"note": one.note.value}) for one in calls.waiting(tag)]


@call(name=key, ms=SMALL)
def set_timer(name: str, ms: int) -> None:
    timers.set(name, context.now() + ms, [ms])


@call(name=key)
def cancel_timer(name: str) -> list[bool]:
    return [timers.cancel(name)]


@call(value=any_json)
def emit(value: Any) -> None:
    events.emit("topic", value)
    events.notify(context.session(), value)


@query(group=key)
def plan(group: str) -> bytes:
    return proposals([{"group": group, "part": part} for part in (1, 2)])


@call(group=key, part=SMALL)
def propose(group: str, part: int) -> None:
    tree.delete("planning/" + group)
    note(["proposed", group, part])


@call(kind=key)
def mistake(kind: str) -> Any:
    return MISTAKES[kind]()


@query(depth=SMALL)
def recurse(depth: int) -> list[int]:
    return [descend(depth)]


@on_init
def init() -> None:
    tree.create("hooks")


@on_session_closed
def closed(ended: ClosedSession) -> None:
    znodes = [[znode.name, znode.value] for znode in ended.removed]
    calls = [[one.tag, one.reason] for one in ended.lost]
    note(["closed", ended.session, ended.reason, znodes, calls])


@on_call_lost
def lost(call: LostCall) -> None:
    note(["lost", call.session, call.reason, call.note.value])


@on_timer
def timer(name: str, payload: Data) -> None:
    if name == "broken":
        fail()
    note(["timer", name, payload.value, context.now()])
