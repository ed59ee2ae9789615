"""What the partition assignment returns."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Literal, Self


@dataclass(frozen=True, slots=True)
class PartitionMember:
    """A member as its group knows it."""

    id: str
    number: int
    """Its number in the group."""
    present: bool
    """False: its session ended, and its grace period runs."""
    drained: bool
    """Whether it gives its partitions to others."""
    region: str | None
    zone: str | None
    rack: str | None
    capacity: int
    """Its size in proportion to others."""
    max: int | None
    """The most replicas that it takes."""
    limits: Mapping[str, int]
    """What it has room for, by dimension."""
    tags: list[str]
    meta: Any
    """What the member said about itself, such as its address."""
    grace: float | None
    """How many seconds others wait for its return."""
    unconfirmed: int = 0
    """Orders that it has left unconfirmed for some seconds. Always 0 in a routing table."""

    @classmethod
    def read(cls, value: Any) -> Self:
        zones = value.get("region"), value.get("zone"), value.get("rack")
        sizes = value.get("capacity", 1), value.get("max"), value.get("limits", {})
        about = value.get("tags", []), value.get("meta")
        grace = value["grace_ms"] / 1000 if "grace_ms" in value else None
        state = value["id"], value["number"], value["present"], value["drained"]
        return cls(*state, *zones, *sizes, *about, grace, value.get("unconfirmed", 0))


@dataclass(frozen=True, slots=True)
class OwnedPartition:
    """A partition that a member owns."""

    resource: str
    partition: int
    epoch: int
    """Send it with everything you write, so that the store can refuse older ones."""


@dataclass(frozen=True, slots=True)
class Order:
    """What a member is asked to do with a partition."""

    kind: Literal["acquire", "release", "lost"]
    """``acquire``: begin with it, or continue in another state or epoch. ``release``: stop, and confirm, because the
    next owner waits for that. ``lost``: others have it already, so stop at once."""
    resource: str
    partition: int
    epoch: int
    """Send it with everything you write, so that the store can refuse older ones."""
    state: str
    """For ``acquire``: ``leader``, ``follower``, or a state of the resource's own."""
    leader: str | None
    """The id of the partition's leader, if that is another member."""

    @classmethod
    def read(cls, value: Any) -> Self:
        place = value["resource"], value["partition"], int(value["epoch"])
        return cls(value["order"], *place, value.get("state", ""), value.get("leader"))

    def to_json(self) -> dict[str, Any]:
        return {
            "order": self.kind,
            "resource": self.resource,
            "partition": self.partition,
            "epoch": str(self.epoch),
            "state": self.state,
            "leader": self.leader,
        }


@dataclass(frozen=True, slots=True)
class Fence:
    """Passed to ``txn`` as ``guard``: the transaction is applied only while the member owns the partition."""

    path: str
    token: int

    @property
    def paths(self) -> list[str]:
        return [self.path]


@dataclass(frozen=True, slots=True)
class Owner:
    """The member that owns a partition."""

    partition: int
    epoch: int
    """Send it with the work. A receiver that knows another epoch refuses it; then call ``refresh``."""
    member: PartitionMember

    @classmethod
    def read(cls, value: Any) -> Self:
        return cls(value["partition"], int(value["epoch"]), PartitionMember.read(value["member"]))


@dataclass(frozen=True, slots=True)
class Partition:
    """A partition as it is now."""

    partition: int
    epoch: int
    """The epoch of its owner; 0: it never had one."""
    leader: str | None
    """The owner's id."""
    members: list[str]
    """The ids of all members that have it, the owner first."""
    targets: list[str] | None
    """The ids of those that will have it, if they are others."""

    @classmethod
    def read(cls, value: Any) -> Self:
        return cls(value["partition"], int(value["epoch"]), value.get("leader"), value["members"], value.get("targets"))


@dataclass(frozen=True, slots=True)
class Offset:
    """How far a partition is processed."""

    partition: int
    offset: int | None
    """What was committed last."""
    end: int | None
    """Where the partition ends, if that was reported."""
    lag: int | None
    """How much is left."""

    @classmethod
    def read(cls, value: Any) -> Self:
        return cls(value["partition"], value.get("offset"), value.get("end"), value.get("lag"))


@dataclass(frozen=True, slots=True)
class Plan:
    """What became of a plan."""

    cause: str
    applied: int
    """Partitions that got other members."""
    outdated: int
    """Partitions that had moved since the plan was made."""
    refused: Mapping[str, int]
    """Partitions whose change would have broken a rule, by rule."""
    zxid: int
    at_ms: int
    """When, in ms of the cluster's time."""

    @classmethod
    def read(cls, value: Any) -> Self:
        counts = value["applied"], value["outdated"], value.get("refused", {})
        return cls(value["cause"], *counts, int(value["zxid"]), value["at_ms"])


@dataclass(frozen=True, slots=True)
class GroupInfo:
    """The settings of a group, and what it does."""

    resources: list[str]
    handover: float
    """How many seconds an owner may take to release a partition."""
    moves_max: int
    """How many replicas may move at once; 0: no limit."""
    lost_max: int
    """How many members may be lost before maintenance begins; 0: it never does."""
    maintenance: Literal["manual", "automatic"] | None
    frozen: bool
    planning: str | None
    """Why a plan is due."""
    plans: list[Plan]
    """The latest plans, the newest first."""
    step_in: float = 10.0
    """How many seconds partitions without an owner wait for an external planner."""
    confirm: float = 0.0
    """How many seconds a member may leave an order unconfirmed; 0: no limit."""
    planner: str | None = None
    """The name of the elected external planner."""
    planner_due: str | None = None
    """Why a plan of the external planner is due."""
    planner_due_for: float | None = None
    """For how many seconds it has been due."""
    planner_failure: str | None = None
    """Why the last plan of the external planner has failed."""
    overdue_releases: int = 0
    """How many releases were ever not confirmed within ``handover``."""

    @classmethod
    def read(cls, value: Any) -> Self:
        settings = value["handover_ms"] / 1000, value.get("moves_max", 0), value.get("lost_max", 0)
        plans = [Plan.read(plan) for plan in value.get("plans", [])]
        state = value.get("maintenance"), value["frozen"], value.get("planning")
        return cls(
            value.get("resources", []),
            *settings,
            *state,
            plans,
            step_in=value.get("step_in_ms", 10_000) / 1000,
            confirm=value.get("confirm_ms", 0) / 1000,
            planner=value.get("planner"),
            planner_due=value.get("planner_due"),
            planner_due_for=value["planner_due_ms"] / 1000 if "planner_due_ms" in value else None,
            planner_failure=value.get("planner_failure"),
            overdue_releases=value.get("overdue_releases", 0),
        )


@dataclass(frozen=True, slots=True)
class ResourceInfo:
    """The settings of a resource. ``Assignment.create`` describes them."""

    partitions: int
    replicas: int
    strategy: str
    spread: str | None
    spread_soft: bool
    frozen: bool
    tags: list[str]
    near: list[str]
    member_max: int
    tolerance: int
    apart: list[str]
    pins: Mapping[int, str]
    """The leaders that were set with ``pin``, by partition."""
    states: Mapping[str, int]
    config: Any
    together: str | None = None

    @classmethod
    def read(cls, value: Any) -> Self:
        return cls(
            partitions=value["partitions"],
            replicas=value["replicas"],
            strategy=value["strategy"],
            spread=value.get("spread"),
            spread_soft=value["spread_soft"],
            frozen=value["frozen"],
            tags=value.get("tags", []),
            near=value.get("near", []),
            member_max=value["member_max"],
            tolerance=value["tolerance"],
            apart=value.get("apart", []),
            pins={int(partition): id for partition, id in value.get("pins", {}).items()},
            states=dict(value["states"]),
            config=value.get("config"),
            together=value.get("together"),
        )


@dataclass(frozen=True, slots=True)
class ResourceProblem:
    """A resource as a planner sees it."""

    resource: str
    replicas: int
    partitions: list[Partition]
    weights: Mapping[str, list[int]]
    """The partitions' weights, by dimension."""


@dataclass(frozen=True, slots=True)
class Problem:
    """What a planner of your own needs to know."""

    inputs: int
    """Changes with everything that a plan depends on. Pass it to ``propose``."""
    members: list[PartitionMember]
    resources: list[ResourceProblem]

    @classmethod
    def read(cls, value: Any) -> Self:
        def resource(one: Any) -> ResourceProblem:
            partitions = [Partition.read(partition) for partition in one["partitions"]]
            return ResourceProblem(one["resource"], one["replicas"], partitions, one["weights"])

        members = [PartitionMember.read(member) for member in value["members"]]
        return cls(int(value["inputs"]), members, [resource(one) for one in value["resources"]])


@dataclass(frozen=True, slots=True)
class Proposed:
    """Other members for one partition."""

    resource: str
    partition: int
    epoch: int
    """Its epoch in the :class:`Problem`. A partition that has another one by now is left as it is."""
    members: list[str]
    """The ids of those that will have it, the leader first."""
