"""What recipes return."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Literal, Self

from ._convert import optional_int


@dataclass(frozen=True, slots=True)
class Holder:
    """A session that holds a lock or permits, or waits for them."""

    session: int
    holder: str
    """Which of the session's requests it is."""
    token: int | None
    """The fencing token; None for one that waits."""
    meta: Any
    """What the session said about itself."""
    mode: Literal["exclusive", "shared"] | None
    """For a lock."""
    permits: int | None
    """For a semaphore."""

    @classmethod
    def read(cls, value: Any) -> Self:
        token = optional_int(value.get("token"))
        session, holder, meta = int(value["session"]), value["holder"], value.get("meta")
        return cls(session, holder, token, meta, value.get("mode"), value.get("permits"))


@dataclass(frozen=True, slots=True)
class SemaphoreState:
    """The permits of a semaphore."""

    limit: int
    used: int
    pinned: bool
    """Whether the limit was set with ``resize``, and stays while nobody uses the semaphore."""

    @classmethod
    def read(cls, value: Any) -> Self:
        return cls(value["limit"], value["used"], value["pinned"])


@dataclass(frozen=True, slots=True)
class Leader:
    """The leader of an election."""

    token: int
    """Its fencing token."""
    ordinal: int
    """How many leaders there were, this one included."""
    session: int
    id: str
    """The candidate's id."""
    data: Any
    """What the candidate said about itself."""

    @classmethod
    def read(cls, value: Any) -> Self:
        ids = int(value["token"]), value["ordinal"], int(value["session"])
        return cls(*ids, value["holder"], value.get("data"))


@dataclass(frozen=True, slots=True)
class Candidate:
    """A candidate of an election."""

    session: int
    id: str
    priority: int
    data: Any

    @classmethod
    def read(cls, value: Any) -> Self:
        return cls(int(value["session"]), value["holder"], value["priority"], value.get("data"))


@dataclass(frozen=True, slots=True)
class Leadership:
    """Who leads an election now."""

    leader: Leader | None
    reason: Any
    """Why there is no leader, if the last one was deposed."""

    @classmethod
    def read(cls, value: Any) -> Self:
        leader = value.get("leader")
        return cls(Leader.read(leader) if leader else None, value.get("reason"))


@dataclass(frozen=True, slots=True)
class Meeting:
    """Parties that wait for each other."""

    waiting: int
    parties: int


@dataclass(frozen=True, slots=True)
class DoubleBarrierState:
    """Parties that enter and leave together."""

    entering: int
    inside: int
    leaving: int
    parties: int


@dataclass(frozen=True, slots=True)
class BarrierState:
    """What there is under one key: a barrier, a double barrier, a gate and a latch."""

    barrier: Meeting | None
    double: DoubleBarrierState | None
    gate: Literal["open", "closed"]
    latch: int | None

    @classmethod
    def read(cls, value: Any) -> Self:
        meeting, double = value.get("rendez_vous"), value.get("double")
        return cls(
            Meeting(meeting["waiting"], meeting["parties"]) if meeting else None,
            DoubleBarrierState(double["entering"], double["inside"], double["leaving"], double["parties"])
            if double
            else None,
            value["gate"],
            value.get("latch"),
        )


@dataclass(frozen=True, slots=True)
class Put:
    """Items that were put into a queue."""

    ids: list[str]
    duplicates: int
    """How many were in the queue already, by their ``dedup``."""

    @classmethod
    def read(cls, value: Any) -> Self:
        return cls(value["ids"], value["duplicates"])


@dataclass(frozen=True, slots=True)
class QueueSettings:
    """The settings of a queue."""

    max: int
    """How many items may wait."""
    visibility: float
    """How many seconds a worker has for an item."""
    attempts: int
    """After so many failed attempts an item becomes a dead letter."""
    dead_max: int
    """How many dead letters are kept."""
    retry_delay: float | None = None
    """Seconds after the first failed attempt, which double each time. None if the cluster's recipe has no delay."""
    retry_delay_max: float | None = None
    """The longest delay after a failed attempt, in seconds."""

    @classmethod
    def read(cls, value: Any) -> Self:
        delays_ms = (value.get("retry_delay_ms"), value.get("retry_delay_max_ms"))
        delays = [None if ms is None else ms / 1000 for ms in delays_ms]
        return cls(value["max"], value["visibility_ms"] / 1000, value["attempts"], value["dead_max"], *delays)


@dataclass(frozen=True, slots=True)
class QueueStats:
    """What is in a queue."""

    ready: int
    delayed: int
    in_flight: int
    """Items that a worker has taken."""
    dead: int
    takers: int
    """Calls that wait for items."""
    putters: int
    """Calls that wait for room."""
    settings: QueueSettings
    dead_dropped: int | None = None
    """Dead letters that were deleted because there were too many. None if the cluster's recipe doesn't count them."""

    @classmethod
    def read(cls, value: Any) -> Self:
        return cls(
            value["ready"],
            value["delayed"],
            value["in_flight"],
            value["dead"],
            value["takers"],
            value["putters"],
            QueueSettings.read(value),
            value.get("dead_dropped"),
        )


@dataclass(frozen=True, slots=True)
class ReadyItem:
    """An item that can be taken now."""

    id: str
    data: Any
    priority: int
    attempts: int
    """How often it was tried."""

    @classmethod
    def read(cls, value: Any) -> Self:
        return cls(value["id"], value["data"], value["priority"], value["attempts"])


@dataclass(frozen=True, slots=True)
class DeadLetter:
    """An item that failed too often."""

    id: str
    data: Any
    priority: int
    attempts: int
    reason: Any
    """Why the last attempt failed."""

    @classmethod
    def read(cls, value: Any) -> Self:
        return cls(value["id"], value["data"], value["priority"], value["attempts"], value["reason"])


@dataclass(frozen=True, slots=True)
class Versioned:
    """A shared value."""

    value: Any
    """None if there is no value."""
    version: int
    """0 if there is no value."""

    @classmethod
    def read(cls, value: Any) -> Self:
        return cls(value.get("value"), value["version"])


@dataclass(frozen=True, slots=True)
class Swap:
    """The result of ``compare_and_set``. It is true if the value was set."""

    swapped: bool
    actual: int | None
    """If it wasn't set: the value that was found, or None."""

    def __bool__(self) -> bool:
        return self.swapped


@dataclass(frozen=True, slots=True)
class Admission:
    """The answer of a token bucket. It is true if the tokens were there."""

    allowed: bool
    left: int
    """The tokens that are left."""
    retry_after: float
    """If they weren't there: after so many seconds they will be."""

    def __bool__(self) -> bool:
        return self.allowed


@dataclass(frozen=True, slots=True)
class Member:
    """A member of a group."""

    id: str
    present: bool
    """False: its session ended, and its grace period runs."""
    session: int | None
    token: int
    meta: Any
    tags: list[str]
    until_ms: int | None
    """The end of its grace period, in ms since the Unix epoch."""

    @classmethod
    def read(cls, value: Any) -> Self:
        session = optional_int(value.get("session"))
        tags = value.get("tags") or []
        ids = value["id"], value["present"], session, int(value["token"])
        return cls(*ids, value.get("meta"), tags, value.get("until_ms"))


@dataclass(frozen=True, slots=True)
class GroupChange:
    """A change of a group."""

    kind: Literal["members", "joined", "updated", "left"]
    """``members`` comes first, and whenever changes may have been missed: it has all members."""
    members: list[Member]
    reason: Any = None
    """Why a member left."""

    @classmethod
    def read(cls, value: Any) -> Self:
        ((kind, content),) = value.items()
        if kind == "members":
            return cls(kind, [Member.read(member) for member in content])
        if kind == "left":
            return cls(kind, [Member.read(content[0])], content[1])
        return cls(kind, [Member.read(content)])


@dataclass(frozen=True, slots=True)
class Notice:
    """What a recipe has sent to this session."""

    instance: str
    zxid: int
    payload: Any
    """None: notices may have been missed."""

    @classmethod
    def read(cls, value: Any) -> Self:
        return cls(value["instance"], int(value["zxid"]), value["payload"])
