"""Lets SIGTERM stop the loops of this process in order, unless the program handles it itself."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._native import Service

EXIT_TIME = 5.0
"""Seconds that a program has to exit after SIGTERM has ended its last loop. Then it is terminated."""

_services: set[Service] = set()
_is_terminated = False


def _stop_all(number: int, frame: FrameType | None) -> None:
    """Stops every loop. A second signal ends the grace period."""
    global _is_terminated
    if not _services:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        _terminate()

    for service in list(_services):
        service.stop(_is_terminated)
    _is_terminated = True


def _terminate() -> None:
    os.kill(os.getpid(), signal.SIGTERM)


def _forget_parent() -> None:
    global _is_terminated
    _services.clear()
    _is_terminated = False


os.register_at_fork(after_in_child=_forget_parent)


@contextmanager
def stopping(service: Service) -> Iterator[None]:
    """Stops the loop at SIGTERM during the block. Only the main thread can install the handler for that."""
    is_main = threading.current_thread() is threading.main_thread()
    _services.add(service)
    if is_main and signal.getsignal(signal.SIGTERM) is signal.SIG_DFL:
        signal.signal(signal.SIGTERM, _stop_all)
    if _is_terminated:
        service.stop(False)

    try:
        yield
    finally:
        _services.discard(service)
        if not _services and is_main and signal.getsignal(signal.SIGTERM) is _stop_all:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)

        # A program that does more than run loops must not outlive the signal.
        if not _services and _is_terminated:
            timer = threading.Timer(EXIT_TIME, _terminate)
            timer.daemon = True
            timer.start()
