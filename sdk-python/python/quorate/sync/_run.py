"""How calls of the native part block a thread until they are done. Ctrl-C ends any of them.

It has the same names as the module for asyncio (``quorate/_run.py``), so that the other modules here can be generated.
"""

from __future__ import annotations

import importlib
import sys
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeVar

from .._load import native

if TYPE_CHECKING:
    from .._native import Call, Job, Lease

T = TypeVar("T")
R = TypeVar("R")

BATCH = 256
"""The greatest number of items that one call fetches from a stream."""


def result(call: Call[T]) -> T:
    """Waits for a call. Ctrl-C cancels it, and what it was granted by then is released."""
    return _wait_in_greenlet(call) if "gevent" in sys.modules and _is_in_gevent() else call.wait()


def _is_in_gevent() -> bool:
    """Whether other greenlets may need this thread."""
    monkey = sys.modules.get("gevent.monkey")
    is_patched = monkey is not None and monkey.is_module_patched("socket")
    return is_patched or sys.modules["gevent"].getcurrent().parent is not None


def _wait_in_greenlet(call: Call[T]) -> T:
    """Waits for a call while gevent runs the other greenlets."""
    mailbox = native.Mailbox()
    future: Future[T] = Future()
    futures = {call.deliver_to(mailbox): future}
    wait_read = importlib.import_module("gevent.socket").wait_read

    try:
        while not future.done():
            wait_read(mailbox.fileno())
            mailbox.deliver(futures)
        return future.result()
    finally:
        call.cancel()


class _Stream(Protocol[R]):
    def next_batch(self, max: int) -> Call[list[R]]: ...
    def stop(self) -> None: ...


class Reader(Generic[R]):
    """Reads a stream item by item."""

    def __init__(self, stream: _Stream[R]) -> None:
        self._stream = stream
        self._items: deque[R] = deque()

    def next(self) -> R:
        """Raises StopIteration at the end."""
        while True:
            try:
                return self._items.popleft()
            except IndexError:
                batch = result(self._stream.next_batch(BATCH))
                if not batch:
                    raise StopIteration from None
                self._items.extend(batch)

    def stop(self) -> None:
        self._stream.stop()


class LossMonitor:
    """Reports at the end of a block whether its lease was lost. A thread can't be interrupted before."""

    def __init__(self, lease: Lease | Job) -> None:
        self._lease = lease
        self._loss = lease.lost()

    def stop(self) -> str | None:
        """Returns the reason if the lease was lost."""
        if self._lease.is_held():
            self._loss.cancel()
            return None
        return result(self._loss)


def is_cancellation(error: BaseException | None) -> bool:
    return False


def current() -> object:
    """What runs this code."""
    return threading.get_ident()


C = TypeVar("C")


def connecting(make: Callable[[Any], C], start: Callable[[], Call[Any]]) -> C:
    return make(result(start()))
