"""Runs the functions of a loop as tasks. ``quorate.sync`` has a module of the same name with threads.

The loop itself is in the native part, which says when a function starts and when it is cancelled.
"""

from __future__ import annotations

import asyncio
import inspect
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any, TypeAlias, TypeVar

from . import _sigterm
from ._convert import from_json
from ._run import Reader
from ._tasks import Loop, Plan, log
from .partitions import Problem

if TYPE_CHECKING:
    from ._native import Service

T = TypeVar("T")

Function: TypeAlias = Callable[[T], Awaitable[object]]
Planner: TypeAlias = Callable[[Problem], Plan | Awaitable[Plan]]


async def _in_thread(function: Callable[[Any], Any], argument: Any) -> Any:
    """Calls a function that may block. Unlike the threads of asyncio, one that hangs doesn't prevent the exit."""
    future: Future[Any] = Future()
    future.set_running_or_notify_cancel()

    def call() -> None:
        try:
            future.set_result(function(argument))
        except Exception as error:
            future.set_exception(error)

    threading.Thread(target=call, name="quorate-planner", daemon=True).start()
    return await asyncio.wrap_future(future)


class _Tasks:
    """The running functions of one loop."""

    def __init__(self, service: Service, loop: Loop) -> None:
        self._service = service
        self._loop = loop
        self._running: dict[int, asyncio.Task[None]] = {}

    def handle(self, event: dict[str, Any]) -> None:
        match event["event"]:
            case "start":
                number = event["task"]
                task = self._running[number] = asyncio.create_task(self._call(number, event["input"]))
                task.add_done_callback(lambda _: self._forget(number))
            case "cancel" if event["task"] in self._running:
                self._running[event["task"]].cancel(event["reason"])
            case "problem":
                log.warning("%s", event["text"])

    def _forget(self, number: int) -> None:
        # This reports a task that was cancelled, perhaps before it began. For the others it does nothing.
        self._service.finish(number, "cancelled", "")
        del self._running[number]

    async def _call(self, number: int, input: Any) -> None:
        loop = self._loop
        try:
            argument = loop.argument(self._service, number, input)
            result = await _in_thread(loop.function, argument) if loop.plans else loop.function(argument)
            loop.finish(self._service, number, await result if inspect.isawaitable(result) else result)
        except Exception as error:
            loop.fail(self._service, number, error, was_cancelled=self._running[number].cancelling() > 0)


async def serve(service: Service, loop: Loop) -> None:
    """Runs a loop to its end. A cancellation stops it in order, and a second one without the grace period."""
    events = Reader(service.events())
    tasks = _Tasks(service, loop)
    cancellation: asyncio.CancelledError | None = None

    with _sigterm.stopping(service):
        while True:
            try:
                tasks.handle(from_json(await events.next()))
            except StopAsyncIteration:
                break
            except asyncio.CancelledError as error:
                service.stop(cancellation is not None)
                cancellation = error

    if cancellation is not None:
        raise cancellation
