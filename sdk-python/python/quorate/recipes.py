"""Recipes without a lease: barriers, queues, counters, shared values, token buckets, ids, and the list of a group."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import timedelta
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self

from . import results
from ._convert import Seconds, from_json, milliseconds, to_json
from ._job_errors import job_lost
from ._load import native
from ._run import LossMonitor, is_cancellation, result
from ._service import Function, serve
from ._tasks import Loop
from .errors import QuorateError
from .leases import Member
from .results import (
    Admission,
    BarrierState,
    DeadLetter,
    GroupChange,
    Put,
    QueueSettings,
    QueueStats,
    ReadyItem,
    Swap,
    Versioned,
)
from .streams import Observation

if TYPE_CHECKING:
    from . import _native


class Recipe:
    """A recipe at one key."""

    _name: str

    def __init__(self, client: _native.Client, args: dict[str, Any]) -> None:
        self._client = client
        self._args = args

    async def _request(self, method: str, **args: Any) -> Any:
        return from_json(await result(self._client.request(f"{self._name}.{method}", to_json({**self._args, **args}))))


class Barrier(Recipe):
    """Parties that wait for each other."""

    _name = "barrier"

    async def wait(self, parties: int) -> None:
        """Waits until so many parties wait."""
        await self._request("wait", parties=parties)

    async def state(self) -> BarrierState:
        return BarrierState.read(await self._request("state"))


class Gate(Recipe):
    """A gate is open until somebody closes it."""

    _name = "barrier"

    async def close(self, *, ephemeral: bool = False) -> None:
        """Closes it. With ``ephemeral`` it opens when this session ends."""
        await self._request("close", ephemeral=ephemeral)

    async def open(self) -> bool:
        """Opens it. Returns whether it was closed."""
        return bool(await self._request("open"))

    async def wait(self) -> None:
        """Waits while it is closed."""
        await self._request("pass")


class Latch(Recipe):
    """A number that counts down to 0, once."""

    _name = "barrier"

    async def set(self, count: int) -> None:
        await self._request("set_latch", count=count)

    async def count_down(self, by: int = 1) -> int:
        """Returns the number that is left."""
        return int(await self._request("count_down", by=by))

    async def wait(self) -> None:
        """Waits for 0."""
        await self._request("wait_for_latch")


class Job:
    """An item that this session works on.

    As a context manager it is extended while the block runs, and acknowledged at its end. An exception gives it back
    as a failed attempt. A cancellation, Ctrl-C or ``sys.exit`` gives it back without counting the attempt.

    If it is lost all the same, the block is cancelled and :class:`LeaseLostError` is raised. A thread can't be
    interrupted: there the error comes at the end of the block, or from :meth:`check`.
    """

    def __init__(self, job: _native.Job) -> None:
        self._job = job
        self.id = job.id
        self.token = job.token
        """The fencing token of this attempt."""
        self.data: Any = from_json(job.data)
        self.priority = job.priority
        self.attempts = job.attempts
        """The number of this attempt, from 1."""
        self._monitor: LossMonitor | None = None
        job.retain()

    def __repr__(self) -> str:
        return f"<Job {self.id} attempts={self.attempts} held={self.held}>"

    @property
    def held(self) -> bool:
        """Whether the item is still this session's, by the clock."""
        return self._job.is_held()

    @property
    def time_left(self) -> timedelta:
        """How long the item is certainly this session's."""
        return timedelta(milliseconds=self._job.time_left_ms())

    def check(self) -> None:
        """Raises :class:`LeaseLostError` if the item isn't this session's any more."""
        if not self._job.is_held():
            raise job_lost(self.id, "it isn't held any more")

    async def lost(self) -> str | None:
        """Waits until it is lost, and returns the reason. Returns None if it is acknowledged or given back first."""
        return await result(self._job.lost())

    async def extend(self) -> None:
        """Starts the visibility timeout again. A block does this by itself."""
        await result(self._job.extend())

    async def ack(self) -> None:
        """Removes the item: the work is done."""
        await result(self._job.ack())

    async def nack(self, reason: Any = None, *, delay: Seconds | None = None) -> bool:
        """Gives the item back as a failed attempt. Returns whether it is a dead letter now.

        ``delay``: how long it can't be taken; by default the queue's retry delay.
        """
        return await result(self._job.nack(to_json(reason), milliseconds("delay", delay)))

    async def __aenter__(self) -> Self:
        reason = self._job.keep_alive()
        if reason is not None:
            raise job_lost(self.id, reason)
        self._monitor = LossMonitor(self._job)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        monitor, self._monitor = self._monitor, None
        try:
            reported = monitor.stop() if monitor else None
        finally:
            found = await self._finish(error)

        # A cancellation is replaced only if the loss has caused it.
        reason = reported or found
        if reason is not None and (error is None or (reported is not None and is_cancellation(error))):
            raise job_lost(self.id, reason) from error

    async def _finish(self, error: BaseException | None) -> str | None:
        """Settles the job after its block. Returns the reason if it was lost."""
        if error is None:
            return await result(self._job.finish("done", ""))

        outcome = "failed" if isinstance(error, Exception) else "cancelled"
        reason = (str(error) or type(error).__name__).encode(errors="replace").decode()
        try:
            return await result(self._job.finish(outcome, reason))
        except QuorateError:
            # The item comes back after its visibility timeout. The error of the block matters more.
            return None


class Queue(Recipe):
    """A queue with priorities, delays and dead letters.

    Iterate over it to work on its items, one after another. The loop keeps waiting during an outage.
    """

    _name = "queue"

    @staticmethod
    def _items(
        data: Iterable[Any], priority: int | None, delay: Seconds | None, dedup: str | None
    ) -> list[dict[str, Any]]:
        options = {"priority": priority, "delay_ms": milliseconds("delay", delay), "dedup": dedup}
        return [{"data": one, **options} for one in data]

    async def put(
        self, *data: Any, priority: int | None = None, delay: Seconds | None = None, dedup: str | None = None
    ) -> Put:
        """Puts items: JSON values, or bytes (see ``to_bytes``). Waits while the queue is full.

        Up to 24 items with 32 KiB together are put all or none. A longer list is put in pieces, which aren't atomic:
        after an error with ``maybe_applied``, the first ones may be in the queue.
        """
        return Put.read(await self._request("put", items=self._items(data, priority, delay, dedup)))

    async def try_put(
        self, *data: Any, priority: int | None = None, delay: Seconds | None = None, dedup: str | None = None
    ) -> Put | None:
        """As ``put``, but returns None if the queue is full."""
        put = await self._request("try_put", items=self._items(data, priority, delay, dedup))
        return Put.read(put) if put else None

    async def _take(self, **args: Any) -> list[Job]:
        return [Job(job) for job in await result(self._client.take_jobs(to_json({**self._args, **args})))]

    async def take(self) -> Job:
        """Waits for an item."""
        return (await self._take())[0]

    async def take_batch(self, max: int) -> list[Job]:
        """Waits for an item, and returns it with those that are there, ``max`` at most."""
        return await self._take(max=max)

    async def try_take(self, max: int = 1) -> list[Job]:
        """Returns the items that are there, ``max`` at most."""
        return await self._take(max=max, **{"try": True})

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Job:
        return (await self._take(across_sessions=True))[0]

    async def work(self, function: Function[Job], *, concurrency: int = 1, grace: Seconds | None = None) -> None:
        """Calls the function for each item, for ``concurrency`` items at a time, until SIGTERM or a cancellation.

        An item is extended while its function runs, and removed when it returns. After an exception, which is logged,
        the item is tried again with a growing delay. The loop continues after an outage.

        ``grace``: how long running jobs may continue at the end; 20 s by default. Then they are cancelled and given
        back, without counting the attempt.
        """
        loop = Loop(f"queue {self._args['key']}", function, lambda service, task, _: Job(service.job(task)))
        options = {"concurrency": concurrency, "stop_grace_ms": milliseconds("grace", grace)}
        await serve(self._client.serve("queue.work", to_json({**self._args, **options})), loop)

    async def ack(self, *jobs: Job) -> list[str]:
        """Acknowledges any number of jobs in a few calls, not atomically. Returns the ids of those that were lost."""
        return await result(native.Job.ack_all([job._job for job in jobs]))

    async def stats(self) -> QueueStats:
        return QueueStats.read(await self._request("stats"))

    async def configure(
        self,
        *,
        max: int | None = None,
        visibility: Seconds | None = None,
        attempts: int | None = None,
        dead_max: int | None = None,
        retry_delay: Seconds | None = None,
        retry_delay_max: Seconds | None = None,
    ) -> QueueSettings:
        """Changes settings of the queue. None leaves them as they are.

        ``retry_delay``: the pause after the first failed attempt. It doubles each time, up to ``retry_delay_max``.
        """
        # Without an argument the visibility stays: that of this object is for the items that it takes.
        settings = {"max": max, "visibility_ms": milliseconds("visibility", visibility), "dead_max": dead_max}
        settings["retry_delay_ms"] = milliseconds("retry_delay", retry_delay)
        settings["retry_delay_max_ms"] = milliseconds("retry_delay_max", retry_delay_max)
        return QueueSettings.read(await self._request("configure", attempts=attempts, **settings))

    async def peek(self, max: int = 10) -> list[ReadyItem]:
        """Up to ``max`` ready items (10,000 at most), in the order in which they would be taken. None is taken."""
        return [ReadyItem.read(item) for item in await self._request("peek", max=max)]

    async def purge(self) -> int:
        """Removes the ready and the delayed items, and returns their number. Items in flight and dead letters stay."""
        return int(await self._request("purge"))

    async def dead_letters(self) -> list[DeadLetter]:
        return [DeadLetter.read(letter) for letter in await self._request("dead_letters")]

    async def revive(self, id: str) -> None:
        """Puts a dead letter into the queue again."""
        await self._request("revive", id=id)

    async def revive_all(self) -> int:
        """Puts all dead letters into the queue again, and returns their number."""
        return int(await self._request("revive_all"))

    async def discard(self, id: str) -> None:
        """Removes a dead letter."""
        await self._request("discard", id=id)

    async def delete(self) -> None:
        """Removes an empty queue. Raises ConflictError if it is in use."""
        await self._request("delete")


class Counter(Recipe):
    """A whole number of 64 bits."""

    _name = "counter"

    async def add(self, delta: int = 1, *, min: int | None = None, max: int | None = None) -> int:
        """Returns the sum. One that isn't between ``min`` and ``max`` raises LimitExceededError."""
        return int(await self._request("add", delta=delta, min=min, max=max))

    async def get(self) -> int | None:
        """Returns None if it was never set."""
        value = await self._request("get")
        return None if value is None else int(value)

    async def set(self, value: int) -> int | None:
        """Returns the value before."""
        before = await self._request("set", value=value)
        return None if before is None else int(before)

    async def compare_and_set(self, expected: int | None, value: int) -> Swap:
        """Sets it if it has the expected value. ``expected=None``: if it was never set."""
        swap = await self._request("compare_and_set", expected=expected, value=value)
        return Swap(swap["swapped"], swap.get("actual"))

    async def delete(self) -> None:
        await self._request("delete")


class SharedValue(Recipe):
    """Any JSON value, with a version."""

    _name = "value"

    async def get(self) -> Versioned:
        return Versioned.read(await self._request("get"))

    async def set(self, value: Any, *, version: int | None = None) -> int:
        """Sets it, if it has this version. Returns the new version."""
        return int(await self._request("set", value=value, version=version))

    async def delete(self, *, version: int | None = None) -> None:
        await self._request("delete", version=version)


class TokenBucket(Recipe):
    """A rate limit."""

    _name = "bucket"

    async def take(self, tokens: int = 1) -> Admission:
        """Takes tokens if they are there. It never waits."""
        taken = await self._request("take", tokens=tokens)
        return Admission(taken["allowed"], taken.get("left", 0), taken.get("retry_ms", 0) / 1000)


class Ids(Recipe):
    """Numbers that are given out once."""

    _name = "ids"

    async def reserve(self, count: int = 1) -> range:
        """Returns so many numbers that nobody else gets."""
        reserved = await self._request("reserve", count=count)
        first = int(reserved["first"])
        return range(first, first + reserved["count"])


class Group(Recipe):
    """The members of a group."""

    _name = "group"

    def member(
        self,
        id: str,
        *,
        meta: Any = None,
        tags: Iterable[str] | None = None,
        grace: Seconds | None = None,
        takeover: bool = False,
    ) -> Member:
        """A member, to be joined with ``async with`` or ``acquire``.

        ``grace``: how long the id is kept after the session has ended. ``takeover``: replaces a member with this id.
        """
        options = {"meta": meta, "tags": None if tags is None else list(tags), "takeover": takeover}
        return Member(self._client, {**self._args, "id": id, "grace_ms": milliseconds("grace", grace), **options})

    async def members(self, *, tag: str | None = None) -> list[results.Member]:
        """The members, or those with a tag."""
        return [results.Member.read(member) for member in await self._request("members", tag=tag)]

    async def expel(self, id: str, reason: Any = None) -> None:
        """Removes a member, which is notified of the reason."""
        await self._request("expel", id=id, reason=reason)

    def observe(self) -> Observation[GroupChange]:
        """All members, then each change."""
        return Observation(self._client.observe("group", to_json(self._args)), GroupChange.read)
