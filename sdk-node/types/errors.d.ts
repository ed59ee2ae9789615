/** Error classes, one for each code. A test compares them with the codes of the client. */

/** An error of the cluster or the connection. */
export class QuorateError extends Error {
  protected constructor()
  /** A name such as `NoNode`: stable, and the same in every language. */
  readonly code: string
  /** The path, host or argument that the error is about; may be empty. */
  readonly path: string
  /**
   * `safe`: it was certainly not applied, and may be repeated. `unknown`: it may have been applied. `never`: it was not
   * applied, and repeating it changes nothing.
   */
  readonly retry: 'safe' | 'unknown' | 'never'
  /** Whether the operation may have been applied. */
  readonly maybeApplied: boolean
  /** Index of the failed step of a transaction. */
  readonly step?: number
  /** What the cluster or the operating system reported; may be empty. */
  readonly detail: string
}

/** the stored data contradict themselves; see the server's log */
export class DataInconsistencyError extends QuorateError {}
/** connection lost before the reply; the request may have happened */
export class ConnectionLossError extends QuorateError {}
/** the request could not be decoded */
export class MarshallingError extends QuorateError {}
/** the server does not know this request */
export class UnimplementedError extends QuorateError {}
/** no reply in time; the request may have happened */
export class OperationTimeoutError extends QuorateError {}
/** bad argument */
export class BadArgumentsError extends QuorateError {}
/** unknown session */
export class UnknownSessionError extends QuorateError {}
/** the new membership would have no quorum */
export class NewConfigNoQuorumError extends QuorateError {}
/** another change of membership is under way; try again */
export class ReconfigInProgressError extends QuorateError {}
/** no such znode */
export class NoNodeError extends QuorateError {}
/** permission denied */
export class NoAuthError extends QuorateError {}
/** the version is another */
export class BadVersionError extends QuorateError {}
/** an ephemeral znode can have no children */
export class NoChildrenForEphemeralsError extends QuorateError {}
/** the znode exists */
export class NodeExistsError extends QuorateError {}
/** the znode has children */
export class NotEmptyError extends QuorateError {}
/** the session has ended */
export class SessionExpiredError extends QuorateError {}
/** the ACL is malformed or empty */
export class InvalidAclError extends QuorateError {}
/** authentication failed */
export class AuthFailedError extends QuorateError {}
/** the session is attached to another connection */
export class SessionMovedError extends QuorateError {}
/** writes are not served here now */
export class NotReadOnlyError extends QuorateError {}
/** no such watch */
export class NoWatcherError extends QuorateError {}
/** the quota would be exceeded */
export class QuotaExceededError extends QuorateError {}
/** throttled; try again later */
export class ThrottledError extends QuorateError {}
/** the write's number is not the next one of its session */
export class OutOfOrderError extends QuorateError {}
/** the write was answered and acknowledged before */
export class StaleError extends QuorateError {}
/** the write took place, but its reply is no longer kept */
export class ResultTooOldError extends QuorateError {}
/** no leader: no quorum of voters is reachable */
export class NoLeaderError extends QuorateError {}
/** overloaded; try again later */
export class OverloadedError extends QuorateError {}
/** the node is closing; try another */
export class ClosingError extends QuorateError {}
/** larger than the limit */
export class TooLargeError extends QuorateError {}
/** disk space is low on a majority of nodes; only deletes are accepted */
export class DiskLowError extends QuorateError {}
/** the node is behind what the client has seen; try another */
export class BehindError extends QuorateError {}
/** the change history does not reach back that far: read again, then watch from there */
export class ResyncError extends QuorateError {}
/** the cluster is not initialised: run `quorate cluster init` */
export class NotInitializedError extends QuorateError {}
/** the other side belongs to another cluster */
export class WrongClusterError extends QuorateError {}
/** writes are stopped: the nodes' digests differ and no majority agrees */
export class DigestSplitError extends QuorateError {}
/** a limit is exceeded */
export class LimitExceededError extends QuorateError {}
/** the session ended while the write was in flight; it may have happened */
export class UnknownError extends QuorateError {}
/** the guard does not hold: the grant is gone or was made again */
export class GuardFailedError extends QuorateError {}
/** the client is closed */
export class ClientClosedError extends QuorateError {}
/** no such recipe instance; see `quorate recipe list` */
export class UnknownInstanceError extends QuorateError {}
/** the recipe has no such method */
export class UnknownMethodError extends QuorateError {}
/** the caller is not the owner */
export class NotOwnerError extends QuorateError {}
/** the fencing token is not that of the current grant */
export class StaleFenceError extends QuorateError {}
/** the call contradicts the recipe's state */
export class ConflictError extends QuorateError {}
/** not available now, and the call did not wait */
export class WouldBlockError extends QuorateError {}
/** the recipe does not support this */
export class UnsupportedError extends QuorateError {}
/** the recipe failed; nothing of the call took place */
export class RecipeFailedError extends QuorateError {}
/** the recipe trapped; nothing of the call took place */
export class TrappedError extends QuorateError {}
/** the call used up its fuel; it had no effect */
export class OutOfFuelError extends QuorateError {}
/** the recipe instance is suspended; see `quorate recipe describe` */
export class SuspendedError extends QuorateError {}
/** the recipe instance is not active; see `quorate recipe activate` */
export class InactiveError extends QuorateError {}
/** the call was withdrawn before it was answered */
export class CancelledError extends QuorateError {}
/** the call waited until its deadline */
export class DeadlinePassedError extends QuorateError {}
/** no call of this number waits */
export class UnknownCallError extends QuorateError {}
/** no component with this hash is installed; see `quorate recipe install` */
export class UnknownPluginError extends QuorateError {}
/** the component is refused */
export class PluginRefusedError extends QuorateError {}
/** a recipe instance of this name exists */
export class InstanceExistsError extends QuorateError {}
/** a voter has not compiled the component yet; try again */
export class NotCompiledError extends QuorateError {}
/** what the call names is not there */
export class NotFoundError extends QuorateError {}
/** this object belongs to the process that was forked: connect again in the child */
export class ForkedError extends QuorateError {}
/** the client has a bug: the call may have been applied */
export class InternalError extends QuorateError {}
/** the lock, or whatever else was held, was lost before it was released */
export class LeaseLostError extends QuorateError {}
