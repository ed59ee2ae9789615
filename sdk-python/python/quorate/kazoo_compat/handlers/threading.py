"""What programs import from kazoo's handler for threads.

Not here: sockets and the queues of callbacks, which the client has itself.
"""

from __future__ import annotations

import queue
import threading
import time
from collections.abc import Callable
from typing import Any

from ..exceptions import KazooTimeoutError

__all__ = ["AsyncResult", "KazooTimeoutError", "SequentialThreadingHandler"]


class AsyncResult:
    """A value or an exception that another thread sets later."""

    def __init__(self, handler: SequentialThreadingHandler) -> None:
        self.value: Any = None
        self.exception: BaseException | None = None
        self._handler = handler
        self._ready = threading.Event()
        self._lock = threading.Lock()
        self._callbacks: list[Callable[[AsyncResult], object]] = []

    def ready(self) -> bool:
        return self._ready.is_set()

    def successful(self) -> bool:
        return self.ready() and self.exception is None

    def set(self, value: Any = None) -> None:
        self._finish(value, None)

    def set_exception(self, exception: BaseException) -> None:
        self._finish(None, exception)

    def _finish(self, value: Any, exception: BaseException | None) -> None:
        with self._lock:
            self.value = value
            self.exception = exception
            self._ready.set()
            for callback in self._callbacks:
                self._handler.spawn(callback, self)

    def wait(self, timeout: float | None = None) -> bool:
        """Returns whether it was set within ``timeout`` seconds."""
        return self._ready.wait(timeout)

    def get(self, block: bool = True, timeout: float | None = None) -> Any:
        """Returns the value, or raises the exception. Raises KazooTimeoutError if there is none."""
        if not self.wait(timeout if block else 0):
            raise KazooTimeoutError("the result isn't ready")
        if self.exception is not None:
            raise self.exception
        return self.value

    def get_nowait(self) -> Any:
        return self.get(block=False)

    def rawlink(self, callback: Callable[[AsyncResult], object]) -> None:
        """Calls the callback with this object in a new thread, as soon as it is set."""
        with self._lock:
            if callback not in self._callbacks:
                self._callbacks.append(callback)
            if self.ready():
                self._handler.spawn(callback, self)

    def unlink(self, callback: Callable[[AsyncResult], object]) -> None:
        with self._lock:
            if callback in self._callbacks:
                self._callbacks.remove(callback)


class SequentialThreadingHandler:
    """Makes the events, locks and threads that recipes for kazoo ask for."""

    name = "sequential_threading_handler"
    timeout_exception = KazooTimeoutError
    sleep_func = staticmethod(time.sleep)
    queue_impl = queue.Queue
    queue_empty = queue.Empty

    @staticmethod
    def event_object() -> threading.Event:
        return threading.Event()

    @staticmethod
    def lock_object() -> threading.Lock:
        return threading.Lock()

    @staticmethod
    def rlock_object() -> threading.RLock:
        return threading.RLock()

    def async_result(self) -> AsyncResult:
        return AsyncResult(self)

    @staticmethod
    def spawn(
        func: Callable[..., Any] | None = None,
        *args: Any,
        **kwargs: Any,
    ) -> threading.Thread:
        """Runs ``func``, which may also be passed as ``function``, in a new thread."""
        target = kwargs.pop("function") if func is None else func
        thread = threading.Thread(target=target, args=args, kwargs=kwargs, daemon=True)
        thread.start()
        return thread
