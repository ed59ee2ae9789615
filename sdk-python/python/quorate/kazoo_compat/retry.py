"""Repeats a function that fails because of the connection."""

from __future__ import annotations

import copy
import itertools
import random
import time
from collections.abc import Callable
from typing import Any, Self, TypeVar

from .exceptions import (
    ConnectionClosedError,
    ConnectionLoss,
    KazooException,
    OperationTimeoutError,
    SessionExpiredError,
)

T = TypeVar("T")

INTERRUPT_PERIOD = 0.1
"""After so many seconds of a pause, ``interrupt`` is asked again."""


class ForceRetryError(Exception):
    """Makes :class:`KazooRetry` call the function again."""


class RetryFailedError(KazooException):
    """The function has failed too often."""


class InterruptedError(RetryFailedError):
    """The function ``interrupt`` has ended the attempts."""


class KazooRetry:
    """Calls a function again after an error that may pass. Threads may share one object."""

    RETRY_EXCEPTIONS = (ConnectionLoss, OperationTimeoutError, ForceRetryError)
    EXPIRED_EXCEPTIONS = (SessionExpiredError,)

    def __init__(
        self,
        max_tries: int | None = 1,
        delay: float = 0.1,
        backoff: float = 2,
        max_jitter: float = 0.4,
        max_delay: float = 60.0,
        ignore_expire: bool = True,
        sleep_func: Callable[[float], object] = time.sleep,
        deadline: float | None = None,
        interrupt: Callable[[], bool] | None = None,
    ) -> None:
        self.max_tries = max_tries
        """The number of attempts, with the first one. None, 0 or -1: without limit."""
        self.delay = delay
        self.backoff = backoff
        self.max_jitter = min(max(max_jitter, 0.0), 1.0)
        self.max_delay = float(max_delay)
        self.deadline = deadline
        self.sleep_func = sleep_func
        self.interrupt = interrupt
        self.retry_exceptions: tuple[type[Exception], ...] = self.RETRY_EXCEPTIONS
        if ignore_expire:
            self.retry_exceptions += self.EXPIRED_EXCEPTIONS

    def reset(self) -> None:
        """Does nothing, because each call counts its own attempts."""

    def copy(self) -> Self:
        """Returns another object with the same settings."""
        return copy.copy(self)

    def __call__(self, func: Callable[..., T] | None = None, *args: Any, **kwargs: Any) -> T:
        """Returns the result of ``func``, which may also be passed as ``function``.

        Raises RetryFailedError after ``max_tries`` attempts, or if the next one would be after the
        deadline. ConnectionClosedError ends the attempts at once: a stopped client stays stopped.
        """
        function: Callable[..., T] = kwargs.pop("function") if func is None else func
        delay = self.delay
        began = time.monotonic()
        attempts = itertools.count(1)

        while True:
            try:
                return function(*args, **kwargs)
            except ConnectionClosedError:
                raise
            except self.retry_exceptions as error:
                if next(attempts) == self.max_tries:
                    problem = f"all {self.max_tries} attempts have failed, the last with: {error!r}"
                    raise RetryFailedError(problem) from error

                pause = delay * random.uniform(1 - self.max_jitter, 1 + self.max_jitter)
                if self.deadline is not None and time.monotonic() - began + pause >= self.deadline:
                    problem = f"it has failed for {self.deadline} s, last with: {error!r}"
                    raise RetryFailedError(problem) from error

                self._pause(pause)
                delay = min(pause * self.backoff, self.max_delay)

    def _pause(self, seconds: float) -> None:
        if self.interrupt is None:
            self.sleep_func(seconds)
            return

        while True:
            self.sleep_func(min(seconds, INTERRUPT_PERIOD))
            if self.interrupt():
                raise InterruptedError("the attempts were interrupted")
            seconds -= INTERRUPT_PERIOD
            if seconds <= 0:
                return
