"""Quorate for Python: coordination of distributed programs.

This package is for asyncio. ``quorate.sync`` has the same names for threads.
"""

from __future__ import annotations

from . import acl, errors
from ._convert import to_bytes
from ._load import VERSION
from ._options import Tls
from ._settings import SettingsConflict, SettingsEdit, SettingsProblem, SettingsStatus
from .admin import Admin
from .assignment import ActivePartition, Assignment, PartitionMembership, RoutingTable
from .client import Client, admin, connect
from .errors import LeaseLostError, QuorateError
from .flags import Evaluation, Flags, FlagSnapshot, FlagStatus
from .leases import (
    Acquirable,
    DoubleBarrier,
    Election,
    LeaderLease,
    Lease,
    Lock,
    LockLease,
    Member,
    Membership,
    PermitLease,
    Semaphore,
)
from .partitions import Order, Proposed
from .recipes import Barrier, Counter, Gate, Group, Ids, Job, Latch, Queue, SharedValue, TokenBucket
from .settings import Settings
from .streams import Observation, Watch
from .transactions import Compare, Step, compare, step
from .values import Change, Node, Quota, QuotaLimits, Reply, Stat, StepResult, TxnResult

__version__ = VERSION

__all__ = [
    "Acquirable",
    "ActivePartition",
    "Admin",
    "Assignment",
    "Barrier",
    "Change",
    "Client",
    "Compare",
    "Counter",
    "DoubleBarrier",
    "Election",
    "Evaluation",
    "FlagSnapshot",
    "FlagStatus",
    "Flags",
    "Gate",
    "Group",
    "Ids",
    "Job",
    "Latch",
    "LeaderLease",
    "Lease",
    "LeaseLostError",
    "Lock",
    "LockLease",
    "Member",
    "Membership",
    "Node",
    "Observation",
    "Order",
    "PartitionMembership",
    "PermitLease",
    "Proposed",
    "Queue",
    "QuorateError",
    "Quota",
    "QuotaLimits",
    "Reply",
    "RoutingTable",
    "Semaphore",
    "Settings",
    "SettingsConflict",
    "SettingsEdit",
    "SettingsProblem",
    "SettingsStatus",
    "SharedValue",
    "Stat",
    "Step",
    "StepResult",
    "Tls",
    "TokenBucket",
    "TxnResult",
    "Watch",
    "acl",
    "admin",
    "compare",
    "connect",
    "errors",
    "step",
    "to_bytes",
]
