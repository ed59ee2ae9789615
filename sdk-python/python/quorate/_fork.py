"""Connects the flags of a forked child that doesn't read them for a while.

The first use in a child opens the flags there. A worker that is idle at first would begin with old
values, so they are also opened a moment after the fork. That isn't done at once, because many children
start another program, or close all file descriptors. The native part can't work in the latter.
"""

from __future__ import annotations

import _thread
import os
import time
from typing import TYPE_CHECKING
from weakref import WeakKeyDictionary

if TYPE_CHECKING:
    from . import _native

DELAY = 1
"""Seconds between a fork and the child's own connection."""

_open: WeakKeyDictionary[object, _native.Flags] = WeakKeyDictionary()


def follow_in_children(owner: object, flags: _native.Flags) -> None:
    """Lets flags follow the cluster in each child that is forked while their owner exists."""
    _open[owner] = flags


def _after_fork() -> None:
    if not _open:
        return

    # The pipe shows later whether the child has closed its descriptors.
    marker, other_end = os.pipe()
    os.close(other_end)

    # `threading` would wait for the thread. Under gevent, that would run the parent's greenlets here.
    _thread.start_new_thread(_connect_later, (list(_open.values()), marker, os.fstat(marker)))


def _connect_later(inherited: list[_native.Flags], marker: int, at_fork: os.stat_result) -> None:
    time.sleep(DELAY)
    try:
        is_open = os.path.samestat(os.fstat(marker), at_fork)
    except OSError:
        is_open = False

    if is_open:
        os.close(marker)
        for flags in inherited:
            flags.snapshot()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
