"""How calls of the native part are awaited. ``quorate.sync`` has a module of the same name that blocks instead.

Results arrive in a mailbox, one for each event loop. The loop holds the mailbox and the futures, and nothing else does:
so they go with their loop, and a call whose loop is gone is cancelled.
"""

from __future__ import annotations

import asyncio
import weakref
from collections import deque
from collections.abc import Callable, Generator
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeVar, cast

from ._load import native as _native

if TYPE_CHECKING:
    from ._native import Call, Job, Lease

T = TypeVar("T")
R = TypeVar("R")

BATCH = 256
"""The greatest number of items that one call fetches from a stream."""


class _Inbox:
    """The futures of one event loop, by the numbers under which their results arrive."""

    __slots__ = ("__weakref__", "futures", "loop", "mailbox")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.mailbox = _native.Mailbox()
        self.futures: dict[int, asyncio.Future[Any]] = {}
        loop.add_reader(self.mailbox.fileno(), self.deliver)

    def deliver(self) -> None:
        self.mailbox.deliver(self.futures)


_inboxes: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, weakref.ref[_Inbox]] = weakref.WeakKeyDictionary()


def _inbox() -> _Inbox:
    loop = asyncio.get_running_loop()
    reference = _inboxes.get(loop)
    inbox = reference() if reference else None
    if inbox is None:
        inbox = _Inbox(loop)
        _inboxes[loop] = weakref.ref(inbox)
    return inbox


class _Waiting(Generic[T]):
    """A call and the future that gets its result."""

    __slots__ = ("_call", "_id", "_inbox", "future")

    def __init__(self, call: Call[T]) -> None:
        self._call = call
        self._inbox = _inbox()
        self.future: asyncio.Future[T] = self._inbox.loop.create_future()
        self._id = call.deliver_to(self._inbox.mailbox)
        self._inbox.futures[self._id] = self.future

    def cancel(self) -> None:
        """Cancels the call, unless its result was delivered."""
        if self._inbox.futures.pop(self._id, None) is not None:
            self._call.cancel()


async def result(call: Call[T]) -> T:
    """Awaits a call. Cancelling the task cancels the call, and what it was granted by then is released."""
    waiting = _Waiting(call)
    try:
        return await waiting.future
    finally:
        waiting.cancel()
        # A traceback keeps this frame. It must not keep a lease that arrived together with the cancellation.
        del waiting


class _Stream(Protocol[R]):
    def next_batch(self, max: int) -> Call[list[R]]: ...
    def stop(self) -> None: ...


class Reader(Generic[R]):
    """Reads a stream item by item. Cancelling a read loses no item, so a read may have a timeout."""

    def __init__(self, stream: _Stream[R]) -> None:
        self._stream = stream
        self._items: deque[R] = deque()
        self._waiting: _Waiting[list[R]] | None = None
        self._ended = False

    async def next(self) -> R:
        """Raises StopAsyncIteration at the end."""
        while not self._items:
            if self._ended:
                raise StopAsyncIteration
            waiting = self._waiting
            if waiting is None:
                waiting = self._waiting = _Waiting(self._stream.next_batch(BATCH))
                # An error that comes while nobody reads is for the next reader, and asyncio needn't complain.
                waiting.future.add_done_callback(lambda future: future.cancelled() or future.exception())
            await asyncio.wait([waiting.future])
            if self._waiting is waiting:  # The first of several tasks that read stores the batch for all.
                self._waiting = None
                batch = waiting.future.result()
                self._ended = not batch
                self._items.extend(batch)
        return self._items.popleft()

    def stop(self) -> None:
        self._stream.stop()


class LossMonitor:
    """Cancels the task that runs a block when the block's lease or job is lost."""

    def __init__(self, lease: Lease | Job) -> None:
        self._task = cast("asyncio.Task[Any]", asyncio.current_task())
        self._reason: str | None = None
        self._waiting = _Waiting(lease.lost())
        self._running = True
        self._waiting.future.add_done_callback(self._ended)

    def _ended(self, future: asyncio.Future[str | None]) -> None:
        # It may run after the block was left, because a callback that is scheduled can't be taken back.
        if self._running and not future.cancelled() and future.exception() is None:
            self._reason = future.result()
            if self._reason is not None:
                self._task.cancel()

    def stop(self) -> str | None:
        """Ends the watch over the lease. Returns the reason if it was lost.

        Raises CancelledError if somebody else has cancelled the task too.
        """
        self._running = False
        self._waiting.cancel()
        if self._reason is not None and self._task.uncancel() > 0:
            raise asyncio.CancelledError
        return self._reason


def is_cancellation(error: BaseException | None) -> bool:
    return isinstance(error, asyncio.CancelledError)


def current() -> object:
    """What runs this code: a task here, a thread in ``quorate.sync``."""
    return asyncio.current_task()


class _Closable(Protocol):
    async def close(self) -> None: ...


C = TypeVar("C", bound=_Closable)


class Connecting(Generic[C]):
    """A connection that is being made. Await it, and close the client yourself; or enter it with ``async with``.

    Each await returns the same client. After one that has failed or was cancelled, the next one connects again.
    """

    def __init__(self, make: Callable[[Any], C], start: Callable[[], Call[Any]]) -> None:
        self._make = make
        self._start = start
        self._call: Call[Any] | None = start()
        self._client: C | None = None
        self._turn = asyncio.Lock()

    async def _connect(self) -> C:
        async with self._turn:
            if self._client is None:
                call = self._call or self._start()
                self._call = None
                self._client = self._make(await result(call))
            return self._client

    def __await__(self) -> Generator[Any, None, C]:
        return self._connect().__await__()

    async def __aenter__(self) -> C:
        return await self._connect()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._client is not None:
            await self._client.close()


def connecting(make: Callable[[Any], C], start: Callable[[], Call[Any]]) -> Connecting[C]:
    return Connecting(make, start)
