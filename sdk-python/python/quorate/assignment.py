"""Partition assignment: the members of a group share the partitions of its resources."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Self

from ._convert import Seconds, from_json, milliseconds, optional_int, to_json
from ._run import Reader, result
from ._service import Function, Planner, serve
from ._tasks import Loop
from .errors import LeaseLostError
from .leases import Acquirable, Lease
from .partitions import (
    Fence,
    GroupInfo,
    Offset,
    Order,
    OwnedPartition,
    Owner,
    Partition,
    PartitionMember,
    Problem,
    Proposed,
    ResourceInfo,
)
from .recipes import Recipe
from .streams import Observation

if TYPE_CHECKING:
    from . import _native


class PartitionMembership(Lease):
    """A member of an assignment. Iterate over it to learn what it has to do with partitions.

    The iteration ends when the membership is released. If it is lost, LeaseLostError is raised, and all partitions are
    lost with it. Several tasks may confirm orders while another one waits for the next.
    """

    _orders: Reader[str] | None = None

    @property
    def rejoined(self) -> bool:
        """Whether it was a member before, and came back within its grace period."""
        return self._lease.rejoined

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Order:
        if self._orders is None:
            self._orders = Reader(self._lease.orders())
        while True:
            order = await self._orders.next()
            # Orders that were read ahead are void after a loss or a release, which ends the stream.
            if self._lease.is_held():
                return Order.read(from_json(order))

    async def _ask(self, name: str, **args: Any) -> Any:
        return from_json(await result(self._client.lease_request(self._lease, name, to_json(args))))

    async def confirm(self, *orders: Order) -> bool:
        """Reports that orders were carried out. Returns False if one doesn't hold any more; then another one follows.

        The next owner waits for the confirmation of ``release``, and a follower counts only after that of ``acquire``.
        Confirm the others too: a member that doesn't counts as hanging, and is expelled after the group's ``confirm``.
        """
        return bool(await self._ask("assignment.confirm", orders=[order.to_json() for order in orders]))

    async def owned(self, resource: str) -> list[OwnedPartition]:
        """The partitions that it owns. Raises SessionExpiredError if the membership is lost or was taken over."""
        owned = await self._ask("assignment.owned", resource=resource)
        return [OwnedPartition(resource, one["partition"], int(one["epoch"])) for one in owned]

    async def fence(self, owned: Order | OwnedPartition) -> Fence:
        """For ``txn(..., guard=fence)``: the transaction is applied only while this member owns the partition.

        Raises StaleFenceError if it doesn't own it.
        """
        place = {"resource": owned.resource, "partition": owned.partition, "epoch": owned.epoch}
        fence = await self._ask("assignment.fence", **place)
        return Fence(fence["path"], int(fence["token"]))

    async def report_load(self, resource: str, loads: Mapping[int, int], *, dimension: str = "load") -> None:
        """Reports the loads of its partitions, by partition. ``weighted`` balances them, and planners see them.

        Partitions that it doesn't own are ignored. So is a report in which no load has changed by more than a tenth.
        """
        await self._ask("assignment.report_load", resource=resource, loads=list(loads.items()), dimension=dimension)

    async def drain(self) -> bool:
        """Gives its partitions to others before it stops. Another task must confirm the orders meanwhile.

        Returns True when it has none, and False if no member can take the rest. The next process with this id gets
        partitions again.
        """
        return bool(await self._ask("assignment.drain_own"))


class ActivePartition:
    """A partition that a member owns, for as long as the function of ``run`` isn't cancelled."""

    def __init__(self, service: _native.Service, task: int, place: dict[str, Any]) -> None:
        self._service = service
        self._task = task
        self.resource: str = place["resource"]
        self.partition: int = place["partition"]
        self.epoch = int(place["epoch"])
        """Send it with everything you write, so that the store can refuse the writes of an earlier owner."""
        self.offset = optional_int(place["offset"])
        """The offset that was committed when the function began; None if there was none."""

    def __repr__(self) -> str:
        return f"<ActivePartition {self.resource}/{self.partition} epoch={self.epoch} held={self.held}>"

    @property
    def held(self) -> bool:
        """Whether the function may continue. This asks the clock, so it is right even without a connection."""
        return self._service.owns(self._task)

    def check(self) -> None:
        """Raises :class:`LeaseLostError` if the function has to end."""
        if not self.held:
            raise LeaseLostError(f"partition {self.partition} of {self.resource} is released or lost")

    async def _ask(self, name: str, **args: Any) -> Any:
        return from_json(await result(self._service.request(self._task, name, to_json(args))))

    async def commit(self, offset: int) -> None:
        """Stores how far it is processed. This is possible until the function ends, also after a release."""
        await self._ask("commit", offset=offset)

    async def report_load(self, load: int) -> None:
        """Reports its load, which the strategy ``weighted`` balances and planners see."""
        await self._ask("report_load", load=load)

    async def fence(self) -> Fence:
        """For ``txn(..., guard=fence)``: the transaction is applied only while this member owns the partition."""
        fence = await self._ask("fence")
        return Fence(fence["path"], int(fence["token"]))


class JoiningMember(Acquirable[PartitionMembership]):
    """A member of an assignment that hasn't joined yet. ``async with`` joins and leaves."""

    _name = "assignment"
    _lease_type = PartitionMembership

    async def run(self, function: Function[ActivePartition]) -> None:
        """Joins, and calls the function for each partition that this member owns, until SIGTERM or a cancellation.

        A function is cancelled when its partition moves or is lost; the next owner waits for its end. After an
        exception, which is logged, it is called again from the committed offset. The member joins again after an
        outage, and waits while an earlier session still has its id.
        """
        loop = Loop(f"member {self._args['id']} of {self._args['group']}", function, ActivePartition)
        await serve(self._client.serve("assignment.run", to_json(self._args)), loop)


@lru_cache(4096)
def _owner(text: str) -> Owner:
    """Reads an owner. Programs ask for the same ones again and again."""
    return Owner.read(from_json(text))


class RoutingTable:
    """Who owns which partition. It is kept up to date, and answers without asking the cluster."""

    def __init__(self, table: _native.Table) -> None:
        self._table = table

    def owner(self, resource: str, key: str | bytes) -> Owner | None:
        """The owner of a key's partition (the one that Kafka's Java producer chooses), or None."""
        owner = self._table.owner(resource, key.encode() if isinstance(key, str) else key)
        return None if owner is None else _owner(owner)

    def owner_of(self, resource: str, partition: int) -> Owner | None:
        """The owner of a partition, or None while it has none."""
        owner = self._table.owner_of(resource, partition)
        return None if owner is None else _owner(owner)

    def partitions(self, resource: str) -> list[Partition]:
        """All partitions of a resource."""
        return [Partition.read(partition) for partition in from_json(self._table.partitions(resource))]

    def members(self) -> list[PartitionMember]:
        """The members of the group."""
        return [PartitionMember.read(member) for member in from_json(self._table.members())]

    async def refresh(self) -> None:
        """Reads the table again, for instance after a receiver has refused an epoch."""
        await result(self._table.refresh())

    def changes(self, resource: str) -> Observation[list[Partition]]:
        """All partitions of a resource, and then those that have changed."""
        documents = self._table.changes(resource)
        return Observation(documents, lambda changed: [Partition.read(partition) for partition in changed])


def _settings(
    partitions: int | None,
    replicas: int | None,
    strategy: str | None,
    spread: str | None,
    spread_soft: bool | None,
    tags: Iterable[str] | None,
    near: Iterable[str] | None,
    member_max: int | None,
    tolerance: int | None,
    apart: Iterable[str] | None,
    states: Mapping[str, int] | None,
    config: Any,
) -> dict[str, Any]:
    return {
        "partitions": partitions,
        "replicas": replicas,
        "strategy": strategy,
        "spread": spread,
        "spread_soft": spread_soft,
        "tags": None if tags is None else list(tags),
        "near": None if near is None else list(near),
        "member_max": member_max,
        "tolerance": tolerance,
        "apart": None if apart is None else list(apart),
        "states": None if states is None else list(states.items()),
        "config": config,
    }


class Assignment(Recipe):
    """A group whose members share the partitions of its resources."""

    _name = "assignment"

    async def groups(self) -> list[str]:
        """The names of all groups."""
        return list(await self._request("groups"))

    async def info(self) -> GroupInfo:
        """The settings of the group, and its latest plans."""
        return GroupInfo.read(await self._request("info"))

    async def members(self) -> list[PartitionMember]:
        return [PartitionMember.read(member) for member in await self._request("members")]

    async def resource(self, resource: str) -> ResourceInfo:
        """The settings of a resource."""
        return ResourceInfo.read(await self._request("resource", resource=resource))

    async def create(
        self,
        resource: str,
        *,
        partitions: int | None = None,
        replicas: int | None = None,
        strategy: str | None = None,
        spread: str | None = None,
        spread_soft: bool | None = None,
        tags: Iterable[str] | None = None,
        near: Iterable[str] | None = None,
        member_max: int | None = None,
        tolerance: int | None = None,
        apart: Iterable[str] | None = None,
        states: Mapping[str, int] | None = None,
        config: Any = None,
        together: str | None = None,
        exist_ok: bool = False,
    ) -> None:
        """Creates a resource, and the group if it is the first. Raises ConflictError if there is one already.

        - ``exist_ok``: a resource with this name is no error, and keeps its settings.
        - ``partitions``: how many it has; 1 by default. ``configure`` can add more.
        - ``replicas``: how many members have each partition. The first is its owner.
        - ``strategy``: ``sticky``, ``range``, ``round-robin``, ``weighted``, or ``external`` for ``plan_with``.
        - ``spread``: the replicas of a partition are in different zones: ``region``, ``zone``, ``rack`` or ``none``.
          With ``spread_soft`` they share a zone if there is no other.
        - ``tags``: members must have them. ``near``: owners have them, if possible.
        - ``member_max``: the most replicas of one member. ``tolerance``: how uneven it may stay, in percent.
        - ``apart``: resources that no member has together with this one.
        - ``together``: a resource whose partitions have the same members as those of this one; empty for none.
        - ``states``: the names of the replicas' states with their counts, such as ``{"leader": 1, "follower": 2}``.
        - ``config``: any JSON for the application.
        """
        settings = _settings(
            1 if partitions is None else partitions,
            replicas,
            strategy,
            spread,
            spread_soft,
            tags,
            near,
            member_max,
            tolerance,
            apart,
            states,
            config,
        )
        await self._request("create", resource=resource, together=together, if_absent=exist_ok, **settings)

    async def configure(
        self,
        resource: str,
        *,
        partitions: int | None = None,
        replicas: int | None = None,
        strategy: str | None = None,
        spread: str | None = None,
        spread_soft: bool | None = None,
        tags: Iterable[str] | None = None,
        near: Iterable[str] | None = None,
        member_max: int | None = None,
        tolerance: int | None = None,
        apart: Iterable[str] | None = None,
        states: Mapping[str, int] | None = None,
        config: Any = None,
        together: str | None = None,
    ) -> None:
        """Changes settings of a resource. None leaves them as they are. Partitions can only become more."""
        settings = _settings(
            partitions,
            replicas,
            strategy,
            spread,
            spread_soft,
            tags,
            near,
            member_max,
            tolerance,
            apart,
            states,
            config,
        )
        await self._request("configure", resource=resource, together=together, **settings)

    async def configure_group(
        self,
        *,
        handover: Seconds | None = None,
        moves_max: int | None = None,
        lost_max: int | None = None,
        step_in: Seconds | None = None,
        confirm: Seconds | None = None,
    ) -> None:
        """Changes settings of the group. None leaves them as they are.

        ``handover``: how long an owner may take to release a partition. ``moves_max``: how many replicas may move at
        once. ``lost_max``: how many members may be lost before maintenance begins. 0 means that there is no limit.

        ``step_in``: how long partitions without an owner wait for an external planner; 10 s by default. ``confirm``:
        how long a member may leave an order unconfirmed before it is expelled; at least 1 s, or 0 for no limit.
        """
        settings = {"moves_max": moves_max, "lost_max": lost_max}
        settings["step_in_ms"] = milliseconds("step_in", step_in)
        settings["confirm_ms"] = milliseconds("confirm", confirm)
        await self._request("configure_group", handover_ms=milliseconds("handover", handover), **settings)

    async def weigh(self, resource: str, weights: Iterable[int], *, dimension: str = "load") -> None:
        """Sets what the partitions need of a dimension, from the first on. ``load`` is what ``weighted`` balances."""
        await self._request("weigh", resource=resource, weights=list(weights), dimension=dimension)

    async def delete(self, resource: str) -> None:
        """Deletes a resource with its partitions and offsets."""
        await self._request("delete", resource=resource)

    async def delete_group(self) -> None:
        """Deletes the group with all its resources. Raises ConflictError if it has members."""
        await self._request("delete_group")

    def member(
        self,
        id: str,
        *,
        region: str | None = None,
        zone: str | None = None,
        rack: str | None = None,
        capacity: int | None = None,
        max: int | None = None,
        limits: Mapping[str, int] | None = None,
        tags: Iterable[str] | None = None,
        meta: Any = None,
        grace: Seconds | None = None,
        takeover: bool = False,
    ) -> JoiningMember:
        """A member, to be joined with ``async with`` or ``acquire``.

        - ``region``, ``zone``, ``rack``: where it is. ``tags``: what resources can require.
        - ``capacity``: its size in proportion to others. ``max``: the most replicas that it takes. ``limits``: what it
          has room for, by dimension.
        - ``meta``: any JSON that others see, such as its address.
        - ``grace``: a member that returns within this time keeps its partitions. ``takeover``: replaces a member with
          this id; ``grace`` implies it.
        """
        place = {"region": region, "zone": zone, "rack": rack, "capacity": capacity, "max": max}
        sizes = {"limits": None if limits is None else dict(limits), "tags": None if tags is None else list(tags)}
        options = {"meta": meta, "grace_ms": milliseconds("grace", grace), "takeover": takeover}
        return JoiningMember(self._client, {**self._args, "id": id, **place, **sizes, **options})

    async def drain(self, id: str) -> None:
        """Gives a member's partitions to others, one after another. It stays a member without any."""
        await self._request("drain", id=id)

    async def undrain(self, id: str) -> None:
        """Gives partitions to a drained member again."""
        await self._request("undrain", id=id)

    async def pin(self, resource: str, partition: int, id: str | None) -> None:
        """Makes a member the owner of a partition whenever it is present. None removes the pin."""
        await self._request("pin", resource=resource, partition=partition, id=id)

    async def freeze(self, resource: str | None = None, *, frozen: bool = True) -> None:
        """Moves no partition for the sake of balance. Without a resource this is for the whole group."""
        await self._request("freeze", resource=resource, undo=not frozen)

    async def maintenance(self, on: bool = True) -> None:
        """During maintenance only partitions without an owner are assigned."""
        await self._request("maintenance", undo=not on)

    async def table(self) -> RoutingTable:
        """Reads the routing table, and keeps it up to date as long as it is referenced."""
        return RoutingTable(await result(self._client.table(to_json(self._args))))

    async def wait_until_settled(self, resource: str) -> None:
        """Waits until every partition has its owner, none moves, and no plan is due."""
        await self._request("wait_until_settled", resource=resource)

    async def commit(self, resource: str, offsets: Iterable[tuple[int, int, int]]) -> None:
        """Stores how far partitions are processed: (partition, offset, epoch).

        Raises StaleFenceError if a partition has another owner by now, and ConflictError if an offset is lower than the
        stored one. Then nothing is stored.
        """
        await self._request("commit", resource=resource, offsets=list(offsets))

    async def rewind(self, resource: str, offsets: Iterable[tuple[int, int, int]]) -> None:
        """As ``commit``, and offsets may be lower. If this client isn't the owner, the partitions get new epochs."""
        await self._request("commit", resource=resource, offsets=list(offsets), rewind=True)

    async def set_offsets(self, resource: str, offsets: Mapping[int, int] | int) -> None:
        """Sets offsets to any value: by partition, or one for all partitions.

        An owner gets a new epoch, so it can't commit what it has processed meanwhile, and begins at the new offset.
        """
        if isinstance(offsets, Mapping):
            await self._request("set_offsets", resource=resource, offsets=list(offsets.items()))
        else:
            await self._request("set_offsets", resource=resource, all=offsets)

    async def ends(self, resource: str, ends: Mapping[int, int], *, reset: bool = False) -> None:
        """Stores where partitions end. The lag is counted from there. Ends go back only with ``reset``."""
        await self._request("ends", resource=resource, ends=list(ends.items()), reset=reset)

    async def offsets(self, resource: str) -> list[Offset]:
        """How far each partition is processed."""
        return [Offset.read(offset) for offset in await self._request("offsets", resource=resource)]

    async def plan_with(self, planner: Planner, *, name: str | None = None, time_limit: Seconds | None = None) -> None:
        """Plans the resources with the strategy ``external`` by a function, until SIGTERM or a cancellation.

        Any number of processes may call this; one is elected. The function gets a :class:`Problem` whenever a plan is
        due, and returns ``{(resource, partition): [ids of members]}``. Partitions that it leaves out stay as they are.

        ``name``: what ``quorate part why`` shows. ``time_limit``: how long one plan may take; 30 s by default.
        """
        about = f"planner of {self._args['group']}"
        loop = Loop(about, planner, lambda service, task, problem: Problem.read(problem), plans=True)
        options = {"name": name, "time_limit_ms": milliseconds("time_limit", time_limit)}
        await serve(self._client.serve("assignment.plan", to_json({**self._args, **options})), loop)

    async def problem(self) -> Problem:
        """What a planner of your own needs to know."""
        return Problem.read(await self._request("problem"))

    async def propose(
        self, changes: Iterable[Proposed], *, inputs: int = 0, cause: str = "", last: bool = True
    ) -> dict[str, Any]:
        """Proposes other members for partitions, 150 at most. Changes that break a rule are refused one by one.

        ``inputs``: from the :class:`Problem`. If they are still the same after the ``last`` piece of a plan, the
        cluster makes no plan of its own. Returns how many changes were ``applied`` and ``outdated``, and ``refused`` by
        rule.
        """
        names = ("resource", "partition", "epoch", "members")
        proposed = [{name: getattr(change, name) for name in names} for change in changes]
        plan = {"changes": proposed, "inputs": inputs, "cause": cause, "last": last}
        return dict(await self._request("propose", **plan))
