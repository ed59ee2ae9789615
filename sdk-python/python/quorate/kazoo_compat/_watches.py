"""kazoo's watches on Quorate's: a set of functions for each path, each of which is called once.

All functions of a path share one watch of Quorate. Its changes arrive on another thread than the
answers to reads, so a change may arrive after a read that has seen it. Each read therefore notes
a zxid before it begins, and only later changes count for it. So no change is missed, but one that
is made during the read may be both in its result and reported.

Not here: the reads themselves, and when the watches are lost (``_session.py``).
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Hashable
from concurrent.futures import Future
from dataclasses import dataclass, field
from functools import partial
from typing import TypeVar

import quorate

from .. import sync
from ..errors import QuorateError
from ..streams import Watch
from ..values import Change
from ._callbacks import EventLoop, Worker
from .protocol.states import EventType, KeeperState, WatchedEvent

T = TypeVar("T")
Watcher = Callable[[WatchedEvent], object]

# Changes that were missed are reported as one.
DATA_EVENTS = {
    "Created": EventType.CREATED,
    "Deleted": EventType.DELETED,
    "DataChanged": EventType.CHANGED,
    "Resync": EventType.CHANGED,
}
CHILD_EVENTS = {
    "Deleted": EventType.DELETED,
    "ChildrenChanged": EventType.CHILD,
    "Resync": EventType.CHILD,
}

READS_MAX = 256
"""How many reads are remembered for one function and path. It limits the memory of a program that
polls. More reads than this are never ahead of the changes that they have seen."""


@dataclass(eq=False)
class Waiter:
    """A function that watches the data or the children of a path."""

    function: Watcher
    children: bool
    reads: list[int] = field(default_factory=list)
    """The zxids at which it was set."""
    held_back: list[Change] = field(default_factory=list)
    """The changes that arrived while its read could still fail."""

    @property
    def key(self) -> Hashable:
        is_hashable = isinstance(self.function, Hashable)
        return self.children, self.function if is_hashable else id(self.function)


@dataclass(eq=False)
class Stream:
    """One watch of Quorate, and those that wait for its changes."""

    path: str
    on_change: Callable[[Change], object] | None = None
    """If it is set, it gets all changes of the subtree, and there are no waiters."""
    watch: Watch | None = None
    """None after the stream has ended."""
    placed: Future[None] = field(default_factory=Future)
    position: int | tuple[int, int] | None = None
    """Where another connection would have to continue."""
    waiters: dict[Hashable, Waiter] = field(default_factory=dict)
    reading: list[Waiter] = field(default_factory=list)


class Watches:
    """The watches of a started client. Any thread may use them."""

    def __init__(self, loop: EventLoop, callbacks: Worker) -> None:
        self._loop = loop
        self._callbacks = callbacks
        self._lock = threading.Lock()
        self._by_path: dict[str, Stream] = {}
        self._subtrees: set[Stream] = set()

    def read(
        self,
        connection: sync.Client,
        path: str,
        function: Watcher,
        children: bool,
        read: Callable[[sync.Client], T],
    ) -> T:
        """Returns what ``read`` returns. Unless that fails, the next change calls the function."""
        while True:
            waiter = Waiter(function, children)
            with self._lock:
                stream = self._by_path.get(path)
                if stream is None:
                    stream = Stream(path)
                    self._open(stream, connection)
                    self._by_path[path] = stream
                stream.reading.append(waiter)

            try:
                zxid = self._wait_until_placed(stream, connection)
                value = read(connection)
                with self._lock:
                    # If the watches were lost meanwhile, nothing would follow this value.
                    if stream.watch is not None:
                        stream.reading.remove(waiter)
                        self._add(stream, waiter, zxid)
                        return value
            finally:
                with self._lock:
                    if waiter in stream.reading:
                        stream.reading.remove(waiter)
                    self._end_if_unused(stream)

    def follow(
        self,
        connection: sync.Client,
        path: str,
        on_change: Callable[[Change], object],
    ) -> Callable[[], None]:
        """Reports all changes of a subtree, until the watches are lost or the result is called.

        ``on_change`` must neither block nor use the client.
        """
        stream = Stream(path, on_change)
        with self._lock:
            self._open(stream, connection)
            self._subtrees.add(stream)

        def stop() -> None:
            with self._lock:
                self._end(stream)

        try:
            self._wait_until_placed(stream, connection)
        except BaseException:
            stop()
            raise
        return stop

    def lose_all(self, state: str) -> None:
        """Ends all watches, and calls their functions with an event of the type NONE."""
        event = WatchedEvent(EventType.NONE, state, None)
        with self._lock:
            for stream in (*self._by_path.values(), *self._subtrees):
                for waiter in stream.waiters.values():
                    self._callbacks.call(partial(waiter.function, event))
                self._end(stream)

    def move_to(self, connection: sync.Client) -> None:
        """Continues all watches on another connection, without a gap. No read may be running."""
        with self._lock:
            for stream in (*self._by_path.values(), *self._subtrees):
                if stream.watch is not None:
                    stream.watch.stop()
                self._open(stream, connection)

    def _open(self, stream: Stream, connection: sync.Client) -> None:
        stream.placed = Future()
        stream.watch = quorate.Client(connection._native).watch(
            stream.path,
            recursive=stream.on_change is not None,
            since=stream.position,
        )
        self._loop.start(self._receive(stream, stream.watch, stream.placed))

    def _wait_until_placed(self, stream: Stream, connection: sync.Client) -> int:
        """Returns a zxid that every later read includes."""
        zxid = connection.sync()
        stream.placed.result()
        with self._lock:
            if stream.position is None:
                stream.position = zxid
        return zxid

    async def _receive(self, stream: Stream, watch: Watch, placed: Future[None]) -> None:
        try:
            async with watch:
                placed.set_result(None)
                async for change in watch:
                    with self._lock:
                        if stream.watch is watch:
                            self._deliver(stream, change)
        except QuorateError as error:
            with self._lock:
                if stream.watch is watch:
                    # The functions read again, and so learn of the error.
                    self._deliver(stream, Change("Resync", "", 0, 0, None, None))
                    self._end(stream)
            if not placed.done():
                placed.set_exception(error)

    def _deliver(self, stream: Stream, change: Change) -> None:
        stream.position = change.zxid if change.kind == "Resync" else (change.zxid, change.index)
        if stream.on_change is not None:
            stream.on_change(change)
            return

        waiters = list(stream.waiters.values())
        called = {waiter.key for waiter in waiters if self._call(stream, waiter, change)}
        for waiter in stream.reading:
            if waiter.key not in called:
                waiter.held_back.append(change)
        self._end_if_unused(stream)

    def _add(self, stream: Stream, new: Waiter, zxid: int) -> None:
        waiter = stream.waiters.setdefault(new.key, new)
        if zxid not in waiter.reads:
            waiter.reads.append(zxid)
        if len(waiter.reads) > READS_MAX:
            # The oldest read stays, because the first change after it must be reported.
            del waiter.reads[1]

        for change in new.held_back:
            if self._call(stream, waiter, change):
                break
        new.held_back.clear()

    def _call(self, stream: Stream, waiter: Waiter, change: Change) -> bool:
        """Calls the function if it waits for this change, and returns whether it did."""
        kind = (CHILD_EVENTS if waiter.children else DATA_EVENTS).get(change.kind)
        later = [zxid for zxid in waiter.reads if zxid >= change.zxid and change.kind != "Resync"]
        if kind is None or later == waiter.reads:
            return False

        waiter.reads = later
        if not later:
            del stream.waiters[waiter.key]
        event = WatchedEvent(kind, KeeperState.CONNECTED, stream.path)
        self._callbacks.call(partial(waiter.function, event))
        return True

    def _end_if_unused(self, stream: Stream) -> None:
        if not stream.waiters and not stream.reading:
            self._end(stream)

    def _end(self, stream: Stream) -> None:
        if stream.watch is None:
            return
        stream.watch.stop()
        stream.watch = None
        if stream.on_change is None:
            del self._by_path[stream.path]
        else:
            self._subtrees.remove(stream)
