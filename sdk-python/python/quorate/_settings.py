"""The parts of a user's settings that are the same for asyncio and for threads."""

from __future__ import annotations

import asyncio
import inspect
import threading
import weakref
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, Literal, TypeAlias

if TYPE_CHECKING:
    from . import _native

TokenFunction: TypeAlias = Callable[[], str | Awaitable[str]]
"""Returns a fresh JWT. An ordinary function is called in a thread of its own."""


@dataclass(frozen=True, slots=True)
class SettingsEdit:
    """An edit of one key."""

    op: Literal["set", "remove", "add", "discard", "increment"]
    key: str
    value: Any = None
    """The new value, the element, or the amount."""


@dataclass(frozen=True, slots=True)
class SettingsConflict:
    """An edit of this device that has lost against a later one. A removed value is None."""

    key: str
    mine: Any = None
    theirs: Any = None


@dataclass(frozen=True, slots=True)
class SettingsProblem:
    """A change that was dropped, what has happened to the store, or why a request has failed."""

    code: str
    """The name of an error code."""
    message: str
    edits: list[SettingsEdit]


@dataclass(frozen=True, slots=True)
class SettingsStatus:
    """How far the settings are synchronised."""

    pending: int
    """Number of changes that the cluster hasn't confirmed."""
    online: bool
    last_sync: datetime | None
    problem: SettingsProblem | None
    """Why the last request has failed. The device tries again by itself."""


def problem_of(problem: Any) -> SettingsProblem:
    edits = [SettingsEdit(edit["op"], edit["key"], edit["value"]) for edit in problem["edits"]]
    return SettingsProblem(problem["code"], problem["message"], edits)


def status_of(status: Any) -> SettingsStatus:
    ms = status["last_sync_ms"]
    last_sync = None if ms is None else datetime.fromtimestamp(ms / 1000, UTC)
    problem = status["problem"] and problem_of(status["problem"])
    return SettingsStatus(status["pending"], status["online"], last_sync, problem)


def serve_tokens(native: _native.Settings, fresh: TokenFunction) -> None:
    """Calls the app's function whenever a token is needed, until the settings are closed."""
    try:
        loop = asyncio.get_running_loop()
    except RuntimeError:
        loop = None
    requests = native.stream("token_requests")
    settings = weakref.ref(native)

    async def awaited(token: Awaitable[str]) -> str:
        return await token

    def answer() -> tuple[str, str]:
        try:
            token = fresh()
            if inspect.isawaitable(token):
                if loop is None:
                    return "token", asyncio.run(awaited(token))
                return "token", asyncio.run_coroutine_threadsafe(awaited(token), loop).result()
            return "token", str(token)
        except Exception as error:
            return "token_failed", repr(error)

    def serve() -> None:
        while requests.next_batch(1).wait():
            name, text = answer()
            if (current := settings()) is not None:
                current.request(name, text)
            del current

    threading.Thread(target=serve, name="quorate-tokens", daemon=True).start()
