"""The exceptions. There is one for each error code of the cluster, and all are a :class:`QuorateError`."""

# Made by generate.py.

from __future__ import annotations

from ._failure import QuorateError

__all__ = [
    "AuthFailedError",
    "BadArgumentsError",
    "BadVersionError",
    "BehindError",
    "CancelledError",
    "ClientClosedError",
    "ClosingError",
    "ConflictError",
    "ConnectionLossError",
    "DataInconsistencyError",
    "DeadlinePassedError",
    "DigestSplitError",
    "DiskLowError",
    "ForkedError",
    "GuardFailedError",
    "InactiveError",
    "InstanceExistsError",
    "InternalError",
    "InvalidAclError",
    "LeaseLostError",
    "LimitExceededError",
    "MarshallingError",
    "NewConfigNoQuorumError",
    "NoAuthError",
    "NoChildrenForEphemeralsError",
    "NoLeaderError",
    "NoNodeError",
    "NoWatcherError",
    "NodeExistsError",
    "NotCompiledError",
    "NotEmptyError",
    "NotFoundError",
    "NotInitializedError",
    "NotOwnerError",
    "NotReadOnlyError",
    "OperationTimeoutError",
    "OutOfFuelError",
    "OutOfOrderError",
    "OverloadedError",
    "PluginRefusedError",
    "QuorateError",
    "QuotaExceededError",
    "RecipeFailedError",
    "ReconfigInProgressError",
    "ResultTooOldError",
    "ResyncError",
    "SessionExpiredError",
    "SessionMovedError",
    "StaleError",
    "StaleFenceError",
    "SuspendedError",
    "ThrottledError",
    "TooLargeError",
    "TrappedError",
    "UnimplementedError",
    "UnknownCallError",
    "UnknownError",
    "UnknownInstanceError",
    "UnknownMethodError",
    "UnknownPluginError",
    "UnknownSessionError",
    "UnsupportedError",
    "WouldBlockError",
    "WrongClusterError",
]


class DataInconsistencyError(QuorateError):
    """The stored data contradict themselves; see the server's log."""

    code = "DataInconsistency"
    number = -3


class ConnectionLossError(QuorateError, ConnectionError):
    """Connection lost before the reply; the request may have happened."""

    code = "ConnectionLoss"
    number = -4


class MarshallingError(QuorateError):
    """The request could not be decoded."""

    code = "MarshallingError"
    number = -5


class UnimplementedError(QuorateError):
    """The server does not know this request."""

    code = "Unimplemented"
    number = -6


class OperationTimeoutError(QuorateError, TimeoutError):
    """No reply in time; the request may have happened."""

    code = "OperationTimeout"
    number = -7


class BadArgumentsError(QuorateError, ValueError):
    """Bad argument."""

    code = "BadArguments"
    number = -8


class UnknownSessionError(QuorateError):
    """Unknown session."""

    code = "UnknownSession"
    number = -12


class NewConfigNoQuorumError(QuorateError):
    """The new membership would have no quorum."""

    code = "NewConfigNoQuorum"
    number = -13


class ReconfigInProgressError(QuorateError):
    """Another change of membership is under way; try again."""

    code = "ReconfigInProgress"
    number = -14


class NoNodeError(QuorateError):
    """No such znode."""

    code = "NoNode"
    number = -101


class NoAuthError(QuorateError):
    """Permission denied."""

    code = "NoAuth"
    number = -102


class BadVersionError(QuorateError):
    """The version is another."""

    code = "BadVersion"
    number = -103


class NoChildrenForEphemeralsError(QuorateError):
    """An ephemeral znode can have no children."""

    code = "NoChildrenForEphemerals"
    number = -108


class NodeExistsError(QuorateError):
    """The znode exists."""

    code = "NodeExists"
    number = -110


class NotEmptyError(QuorateError):
    """The znode has children."""

    code = "NotEmpty"
    number = -111


class SessionExpiredError(QuorateError):
    """The session has ended."""

    code = "SessionExpired"
    number = -112


class InvalidAclError(QuorateError, ValueError):
    """The ACL is malformed or empty."""

    code = "InvalidAcl"
    number = -114


class AuthFailedError(QuorateError):
    """Authentication failed."""

    code = "AuthFailed"
    number = -115


class SessionMovedError(QuorateError):
    """The session is attached to another connection."""

    code = "SessionMoved"
    number = -118


class NotReadOnlyError(QuorateError):
    """Writes are not served here now."""

    code = "NotReadOnly"
    number = -119


class NoWatcherError(QuorateError):
    """No such watch."""

    code = "NoWatcher"
    number = -121


class QuotaExceededError(QuorateError):
    """The quota would be exceeded."""

    code = "QuotaExceeded"
    number = -125


class ThrottledError(QuorateError):
    """Throttled; try again later."""

    code = "Throttled"
    number = -127


class OutOfOrderError(QuorateError):
    """The write's number is not the next one of its session."""

    code = "OutOfOrder"
    number = -1001


class StaleError(QuorateError):
    """The write was answered and acknowledged before."""

    code = "Stale"
    number = -1002


class ResultTooOldError(QuorateError):
    """The write took place, but its reply is no longer kept."""

    code = "ResultTooOld"
    number = -1003


class NoLeaderError(QuorateError):
    """No leader: no quorum of voters is reachable."""

    code = "NoLeader"
    number = -1004


class OverloadedError(QuorateError):
    """Overloaded; try again later."""

    code = "Overloaded"
    number = -1005


class ClosingError(QuorateError):
    """The node is closing; try another."""

    code = "Closing"
    number = -1006


class TooLargeError(QuorateError):
    """Larger than the limit."""

    code = "TooLarge"
    number = -1007


class DiskLowError(QuorateError):
    """Disk space is low on a majority of nodes; only deletes are accepted."""

    code = "DiskLow"
    number = -1008


class BehindError(QuorateError):
    """The node is behind what the client has seen; try another."""

    code = "Behind"
    number = -1009


class ResyncError(QuorateError):
    """The change history does not reach back that far: read again, then watch from there."""

    code = "Resync"
    number = -1010


class NotInitializedError(QuorateError):
    """The cluster is not initialised: run `quorate cluster init`."""

    code = "NotInitialized"
    number = -1011


class WrongClusterError(QuorateError):
    """The other side belongs to another cluster."""

    code = "WrongCluster"
    number = -1012


class DigestSplitError(QuorateError):
    """Writes are stopped: the nodes' digests differ and no majority agrees."""

    code = "DigestSplit"
    number = -1013


class LimitExceededError(QuorateError):
    """A limit is exceeded."""

    code = "LimitExceeded"
    number = -1014


class UnknownError(QuorateError):
    """The session ended while the write was in flight; it may have happened."""

    code = "Unknown"
    number = -1015


class GuardFailedError(QuorateError):
    """The guard does not hold: the grant is gone or was made again."""

    code = "GuardFailed"
    number = -1016


class ClientClosedError(QuorateError):
    """The client is closed."""

    code = "ClientClosed"
    number = -1017


class UnknownInstanceError(QuorateError):
    """No such recipe instance; see `quorate recipe list`."""

    code = "UnknownInstance"
    number = -1101


class UnknownMethodError(QuorateError):
    """The recipe has no such method."""

    code = "UnknownMethod"
    number = -1102


class NotOwnerError(QuorateError):
    """The caller is not the owner."""

    code = "NotOwner"
    number = -1103


class StaleFenceError(QuorateError):
    """The fencing token is not that of the current grant."""

    code = "StaleFence"
    number = -1104


class ConflictError(QuorateError):
    """The call contradicts the recipe's state."""

    code = "Conflict"
    number = -1105


class WouldBlockError(QuorateError):
    """Not available now, and the call asked not to wait."""

    code = "WouldBlock"
    number = -1106


class UnsupportedError(QuorateError):
    """The recipe does not support this."""

    code = "Unsupported"
    number = -1107


class RecipeFailedError(QuorateError):
    """The recipe failed; nothing of the call took place."""

    code = "RecipeFailed"
    number = -1108


class TrappedError(QuorateError):
    """The recipe trapped; nothing of the call took place."""

    code = "Trapped"
    number = -1109


class OutOfFuelError(QuorateError):
    """The call used up its fuel (2 million instructions); it had no effect; do less in one call."""

    code = "OutOfFuel"
    number = -1110


class SuspendedError(QuorateError):
    """The recipe instance is suspended; see `quorate recipe describe`."""

    code = "Suspended"
    number = -1111


class InactiveError(QuorateError):
    """The recipe instance is not active; see `quorate recipe activate`."""

    code = "Inactive"
    number = -1112


class CancelledError(QuorateError):
    """The call was withdrawn before it was answered."""

    code = "Cancelled"
    number = -1113


class DeadlinePassedError(QuorateError, TimeoutError):
    """The call waited until its deadline."""

    code = "DeadlinePassed"
    number = -1114


class UnknownCallError(QuorateError):
    """No call of this number waits."""

    code = "UnknownCall"
    number = -1115


class UnknownPluginError(QuorateError):
    """No component with this hash is installed; see `quorate recipe install`."""

    code = "UnknownPlugin"
    number = -1116


class PluginRefusedError(QuorateError):
    """The component is refused."""

    code = "PluginRefused"
    number = -1117


class InstanceExistsError(QuorateError):
    """A recipe instance of this name exists."""

    code = "InstanceExists"
    number = -1118


class NotCompiledError(QuorateError):
    """A voter has not compiled the component yet; try again."""

    code = "NotCompiled"
    number = -1119


class NotFoundError(QuorateError):
    """What the call names is not there."""

    code = "NotFound"
    number = -1120


class ForkedError(QuorateError):
    """This object belongs to the process that was forked: connect again in the child."""

    code = "Forked"
    number = 0


class InternalError(QuorateError):
    """The client has a bug: the call may have been applied."""

    code = "InternalError"
    number = 0


class LeaseLostError(QuorateError):
    """The lock, or whatever else was held, was lost before it was released."""

    code = "LeaseLost"
    number = 0
