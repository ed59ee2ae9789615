"""Runs the functions of a loop in threads. It has the same names as ``quorate/_service.py``.

A thread can't be interrupted. A function that is cancelled learns of it from ``check`` of its argument.
"""

from __future__ import annotations

import inspect
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeAlias, TypeVar

from .. import _sigterm
from .._convert import from_json
from .._tasks import Loop, Plan, log
from ..errors import LeaseLostError
from ..partitions import Problem
from ._run import Reader

if TYPE_CHECKING:
    from .._native import Service

T = TypeVar("T")

Function: TypeAlias = Callable[[T], object]
Planner: TypeAlias = Callable[[Problem], Plan]


def _call(service: Service, loop: Loop, number: int, input: Any) -> None:
    try:
        result = loop.function(loop.argument(service, number, input))
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError("quorate.sync can't run a coroutine; use quorate.connect, or a plain function")
        loop.finish(service, number, result)
    except BaseException as error:
        loop.fail(service, number, error, was_cancelled=isinstance(error, LeaseLostError))


def serve(service: Service, loop: Loop) -> None:
    """Runs a loop to its end. Ctrl-C stops it in order, and a second one ends the wait for that."""
    events = Reader(service.events())
    interruption: KeyboardInterrupt | None = None

    with _sigterm.stopping(service):
        while True:
            try:
                event = from_json(events.next())
                if event["event"] == "start":
                    arguments = (service, loop, event["task"], event["input"])
                    threading.Thread(target=_call, args=arguments, name="quorate-task", daemon=True).start()
                elif event["event"] == "problem":
                    log.warning("%s", event["text"])
            except StopIteration:
                break
            except KeyboardInterrupt as error:
                service.stop(interruption is not None)
                if interruption is not None:
                    raise
                interruption = error
            except BaseException:
                service.stop(True)
                raise

    if interruption is not None:
        raise interruption
