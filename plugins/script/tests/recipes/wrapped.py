"""The next version of `probe.py`. Its migration puts each value below `items` into a list."""

from typing import Any

from quorate_recipe import (
    ClosedSession,
    Data,
    Failure,
    key,
    migrate,
    on_session_closed,
    query,
    recipe,
    tree,
)

WANTS = {"prices": (["read", "write"], "the list of prices")}
recipe("probe", "2.0.0", state_version=2, wants=WANTS, sessions="all")


@on_session_closed
def closed(ended: ClosedSession) -> None:
    tree.put("closed", ended.session)


@query(key=key)
def item(key: str) -> Any:
    return tree.get("items/" + key)


@migrate
def wrap(version: int, cursor: Data | None) -> str | None:
    page = tree.scan("items", after=cursor.value if cursor else None, limit=20)
    for znode in page:
        if znode.value == "damaged":
            raise Failure("conflict", f"{znode.name} is damaged")
        tree.set("items/" + znode.name, [version, znode.value])
    return page[-1].name if page else None
