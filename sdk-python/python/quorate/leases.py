"""Leases: what a session holds. Locks, semaphores, elections, double barriers and memberships are acquired as one."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import timedelta
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, Self, TypeVar

from . import results
from ._convert import Seconds, from_json, milliseconds, to_json
from ._run import LossMonitor, current, is_cancellation, result
from ._service import Function, serve
from ._tasks import Loop
from .errors import LeaseLostError, NotOwnerError, QuorateError
from .results import Candidate, Holder, Leader, SemaphoreState
from .streams import Observation

if TYPE_CHECKING:
    from . import _native


class Lease:
    """Something that the session holds until it releases it, or until the session ends.

    It stays held if no variable refers to it.

    As a context manager it is released at the end of the block. If it is lost before, the block is cancelled and
    :class:`LeaseLostError` is raised. A thread can't be interrupted: there the error comes at the end of the block, or
    from :meth:`check`.
    """

    def __init__(self, client: _native.Client, lease: _native.Lease, args: dict[str, Any]) -> None:
        self._client = client
        self._lease = lease
        self._args = args
        self._monitor: LossMonitor | None = None

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.path} token={self.token} held={self.held}>"

    @property
    def token(self) -> int:
        """The fencing token. Send it with everything you write, so that the store can refuse older ones."""
        return self._lease.token

    @property
    def path(self) -> str:
        """The znode of the grant; with several keys that of the first."""
        return self._lease.paths[0] if self._lease.paths else ""

    @property
    def paths(self) -> list[str]:
        """The znodes of the grant, one for each key."""
        return self._lease.paths

    @property
    def holder(self) -> str:
        """The id under which the session holds it."""
        return self._lease.holder

    @property
    def session(self) -> int:
        """The session that holds it."""
        return self._lease.session

    @property
    def held(self) -> bool:
        """Whether it is still held. This asks the clock, so it is right even without a connection."""
        return self._lease.is_held()

    @property
    def time_left(self) -> timedelta:
        """How long it is certainly held if the cluster isn't heard of any more."""
        return timedelta(milliseconds=self._lease.time_left_ms())

    def check(self) -> None:
        """Raises :class:`LeaseLostError` if it isn't held any more."""
        if not self._lease.is_held():
            raise _lost("it isn't held any more", self.path)

    async def lost(self) -> str | None:
        """Waits until it is lost, and returns the reason. Returns None if it is released first."""
        return await result(self._lease.lost())

    async def release(self) -> None:
        """Releases it, and waits until the cluster has done so. The second time this does nothing."""
        await result(self._lease.release())

    async def keep(self) -> None:
        """Leaves it with the session: it is released when the session ends, and can't be released before."""
        await result(self._lease.keep())

    async def _request(self, name: str, **args: Any) -> None:
        await result(self._client.lease_request(self._lease, name, to_json({**self._args, **args})))

    async def __aenter__(self) -> Self:
        self._monitor = LossMonitor(self._lease)
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        monitor, self._monitor = self._monitor, None
        reason = monitor.stop() if monitor else None
        if reason is not None:
            if error is None or is_cancellation(error):
                raise _lost(reason, self.path) from error
            return
        try:
            await self.release()
        except NotOwnerError as lost:
            if error is None:
                raise _lost(lost.detail, self.path) from lost
        except QuorateError:
            # The client goes on releasing it. The error of the block matters more.
            if error is None:
                raise


def _lost(reason: str, path: str) -> LeaseLostError:
    return LeaseLostError(f"{path}: the lease was lost: {reason}", path=path, detail=reason)


L = TypeVar("L", bound=Lease)


class Acquirable(Generic[L]):
    """Something that can be acquired. ``async with`` acquires and releases it."""

    _name: str
    _lease_type: type[L]

    def __init__(self, client: _native.Client, args: dict[str, Any]) -> None:
        self._client = client
        self._args = args
        self._entered: list[tuple[object, L]] = []

    async def _acquire(self, **args: Any) -> L | None:
        lease = await result(self._client.acquire(self._name, to_json({**self._args, **args})))
        if lease is None:
            return None
        lease.retain()
        return self._lease_type(self._client, lease, self._args)

    async def acquire(self) -> L:
        """Waits until it is granted. Cancelling the wait leaves nothing behind."""
        lease = await self._acquire()
        assert lease is not None, "only a request that doesn't wait returns nothing"
        return lease

    async def __aenter__(self) -> L:
        lease = await self.acquire()
        self._entered.append((current(), lease))
        return await lease.__aenter__()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        # Several tasks may use this object at once: each leaves what it has entered last.
        own = [entry for entry in self._entered if entry[0] == current()] or self._entered
        entry = own[-1]
        self._entered.remove(entry)
        await entry[1].__aexit__(kind, error, trace)

    async def _request(self, method: str, **args: Any) -> Any:
        return from_json(await result(self._client.request(f"{self._name}.{method}", to_json({**self._args, **args}))))


class LockLease(Lease):
    """A lock that the session holds."""

    async def downgrade(self) -> None:
        """Makes an exclusive lock a shared one, without releasing it in between."""
        await self._request("lock.downgrade")


class Lock(Acquirable[LockLease]):
    """A fair lock on one key, or on several at once."""

    _name = "lock"
    _lease_type = LockLease

    async def try_acquire(self) -> LockLease | None:
        """Returns None if another session holds it."""
        return await self._acquire(**{"try": True})

    async def holders(self) -> list[Holder]:
        return [Holder.read(holder) for holder in await self._request("holders")]

    async def waiters(self) -> list[Holder]:
        return [Holder.read(waiter) for waiter in await self._request("waiters")]

    async def force_release(self, reason: Any = None, *, token: int | None = None) -> list[Holder]:
        """Takes the lock from its holder, who is notified of the reason. With ``token`` only from that grant."""
        return [Holder.read(holder) for holder in await self._request("break", reason=reason, token=token)]

    def observe(self) -> Observation[list[Holder]]:
        """The holders, now and after each change."""
        documents = self._client.observe("lock", to_json(self._args))
        return Observation(documents, lambda holders: [Holder.read(holder) for holder in holders])


class PermitLease(Lease):
    """Permits that the session holds."""

    async def renew(self, lease: Seconds) -> None:
        """Holds permits with a time limit for so long from now on."""
        await self._request("semaphore.renew", lease_ms=milliseconds("lease", lease))


class Semaphore(Acquirable[PermitLease]):
    """Permits in a fair order."""

    _name = "semaphore"
    _lease_type = PermitLease

    async def try_acquire(self, *, lease: Seconds | None = None) -> PermitLease | None:
        """Returns None if there aren't enough permits. With ``lease`` they expire after this time."""
        return await self._acquire(**{"try": True}, lease_ms=milliseconds("lease", lease))

    async def state(self) -> SemaphoreState:
        return SemaphoreState.read(await self._request("state"))

    async def resize(self, limit: int) -> SemaphoreState:
        """Sets the number of permits, and keeps it while nobody uses the semaphore."""
        return SemaphoreState.read(await self._request("resize", to=limit))

    async def delete(self) -> None:
        """Forgets the number that ``resize`` has set."""
        await self._request("delete")

    async def holders(self) -> list[Holder]:
        return [Holder.read(holder) for holder in await self._request("holders")]

    async def waiters(self) -> list[Holder]:
        return [Holder.read(waiter) for waiter in await self._request("waiters")]

    def observe(self) -> Observation[list[Holder]]:
        """The holders, now and after each change."""
        documents = self._client.observe("semaphore", to_json(self._args))
        return Observation(documents, lambda holders: [Holder.read(holder) for holder in holders])


class LeaderLease(Lease):
    """The leadership of an election."""

    async def proclaim(self, data: Any) -> None:
        """Changes what the leader says about itself."""
        await self._request("election.proclaim", data=data)

    async def hand_over(self, to: str) -> None:
        """Makes the candidate with this id the leader. This lease ends."""
        await self._request("election.hand_over", to=to)


class Election(Acquirable[LeaderLease]):
    """An election: one candidate leads, the others wait. ``async with`` waits until this candidate leads."""

    _name = "election"
    _lease_type = LeaderLease

    async def try_acquire(self) -> LeaderLease | None:
        """Returns None if another candidate leads."""
        return await self._acquire(**{"try": True})

    async def run(
        self, function: Function[LeaderLease], *, every: Seconds | None = None, grace: Seconds | None = None
    ) -> None:
        """Calls the function whenever this candidate is elected, until SIGTERM or a cancellation.

        The function is cancelled when the leadership is lost, and the candidate campaigns again. If it returns, the
        candidate stays the leader. After an exception, which is logged, it resigns and campaigns again a little later.

        ``every``: calls the function once in each such period while it leads. Such a call may continue for ``grace``
        at the end; 20 s by default.
        """

        def lease(service: _native.Service, task: int, _: Any) -> LeaderLease:
            return LeaderLease(self._client, service.lease(task), self._args)

        loop = Loop(f"election {self._args['key']}", function, lease)
        options = {"every_ms": milliseconds("every", every), "stop_grace_ms": milliseconds("grace", grace)}
        await serve(self._client.serve("election.run", to_json({**self._args, **options})), loop)

    async def leader(self) -> Leader | None:
        leader = await self._request("leader")
        return Leader.read(leader) if leader else None

    async def candidates(self) -> list[Candidate]:
        return [Candidate.read(candidate) for candidate in await self._request("candidates")]

    async def depose(self, reason: Any = None, *, token: int | None = None) -> Leader:
        """Ends the leadership, and returns who led. With ``token`` only if that leader still leads."""
        return Leader.read(await self._request("depose", reason=reason, token=token))

    def observe(self) -> Observation[results.Leadership]:
        """The leader, now and after each change."""
        return Observation(self._client.observe("election", to_json(self._args)), results.Leadership.read)


class DoubleBarrier(Acquirable[Lease]):
    """``async with`` waits until all parties have entered, and at the end until all have left."""

    _name = "barrier"
    _lease_type = Lease


class Membership(Lease):
    """The membership of a group."""

    @property
    def rejoined(self) -> bool:
        """Whether it was a member before, and came back within its grace period."""
        return self._lease.rejoined

    async def update(self, *, meta: Any = None, tags: Iterable[str] | None = None) -> None:
        """Changes what the member says about itself. None leaves it as it is."""
        changed = {"meta": meta, "tags": None if tags is None else list(tags)}
        await result(self._client.request("group.update", to_json({**self._args, **changed})))


class Member(Acquirable[Membership]):
    """A member of a group that hasn't joined yet. ``async with`` joins and leaves."""

    _name = "group"
    _lease_type = Membership
