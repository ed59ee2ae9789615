/// Why a call failed. Every SDK has the same codes.
///
/// Codes that a newer cluster adds are valid values too, so a `switch` needs a `default`.
public struct ErrorCode: RawRepresentable, Hashable, Sendable, CustomStringConvertible {
    /// The stable name, such as `NoNode`.
    public let rawValue: String

    /// The code of this name.
    public init(rawValue: String) { self.rawValue = rawValue }

    public var description: String { rawValue }

    /// The stored data contradict themselves; see the server's log.
    public static let dataInconsistency = ErrorCode(rawValue: "DataInconsistency")
    /// Connection lost before the reply; the request may have happened.
    public static let connectionLoss = ErrorCode(rawValue: "ConnectionLoss")
    /// The request could not be decoded.
    public static let marshallingError = ErrorCode(rawValue: "MarshallingError")
    /// The server does not know this request.
    public static let unimplemented = ErrorCode(rawValue: "Unimplemented")
    /// No reply in time; the request may have happened.
    public static let operationTimeout = ErrorCode(rawValue: "OperationTimeout")
    /// Bad argument.
    public static let badArguments = ErrorCode(rawValue: "BadArguments")
    /// Unknown session.
    public static let unknownSession = ErrorCode(rawValue: "UnknownSession")
    /// The new membership would have no quorum.
    public static let newConfigNoQuorum = ErrorCode(rawValue: "NewConfigNoQuorum")
    /// Another change of membership is under way; try again.
    public static let reconfigInProgress = ErrorCode(rawValue: "ReconfigInProgress")
    /// No such znode.
    public static let noNode = ErrorCode(rawValue: "NoNode")
    /// Not allowed by the znode's ACL.
    public static let noAuth = ErrorCode(rawValue: "NoAuth")
    /// The version is another.
    public static let badVersion = ErrorCode(rawValue: "BadVersion")
    /// An ephemeral znode can have no children.
    public static let noChildrenForEphemerals = ErrorCode(rawValue: "NoChildrenForEphemerals")
    /// The znode exists.
    public static let nodeExists = ErrorCode(rawValue: "NodeExists")
    /// The znode has children.
    public static let notEmpty = ErrorCode(rawValue: "NotEmpty")
    /// The session has ended.
    public static let sessionExpired = ErrorCode(rawValue: "SessionExpired")
    /// The ACL is malformed or empty.
    public static let invalidAcl = ErrorCode(rawValue: "InvalidAcl")
    /// Authentication failed.
    public static let authFailed = ErrorCode(rawValue: "AuthFailed")
    /// The session is attached to another connection.
    public static let sessionMoved = ErrorCode(rawValue: "SessionMoved")
    /// Writes are not served here now.
    public static let notReadOnly = ErrorCode(rawValue: "NotReadOnly")
    /// No such watch.
    public static let noWatcher = ErrorCode(rawValue: "NoWatcher")
    /// The quota would be exceeded.
    public static let quotaExceeded = ErrorCode(rawValue: "QuotaExceeded")
    /// Throttled; try again later.
    public static let throttled = ErrorCode(rawValue: "Throttled")
    /// The write's number is not the next one of its session.
    public static let outOfOrder = ErrorCode(rawValue: "OutOfOrder")
    /// The write was answered and acknowledged before.
    public static let stale = ErrorCode(rawValue: "Stale")
    /// The write took place, but its reply is no longer kept.
    public static let resultTooOld = ErrorCode(rawValue: "ResultTooOld")
    /// No leader: no quorum of voters is reachable.
    public static let noLeader = ErrorCode(rawValue: "NoLeader")
    /// Overloaded; try again later.
    public static let overloaded = ErrorCode(rawValue: "Overloaded")
    /// The node is closing; try another.
    public static let closing = ErrorCode(rawValue: "Closing")
    /// Larger than the limit.
    public static let tooLarge = ErrorCode(rawValue: "TooLarge")
    /// Disk space is low on a majority of nodes; only deletes are accepted.
    public static let diskLow = ErrorCode(rawValue: "DiskLow")
    /// The node is behind what the client has seen; try another.
    public static let behind = ErrorCode(rawValue: "Behind")
    /// The change history does not reach back that far: read again, then watch from there.
    public static let resync = ErrorCode(rawValue: "Resync")
    /// The cluster is not initialised: run `quorate cluster init`.
    public static let notInitialized = ErrorCode(rawValue: "NotInitialized")
    /// The other side belongs to another cluster.
    public static let wrongCluster = ErrorCode(rawValue: "WrongCluster")
    /// Writes are stopped: the nodes' digests differ and no majority agrees.
    public static let digestSplit = ErrorCode(rawValue: "DigestSplit")
    /// A limit is exceeded.
    public static let limitExceeded = ErrorCode(rawValue: "LimitExceeded")
    /// The session ended while the write was in flight; it may have happened.
    public static let unknown = ErrorCode(rawValue: "Unknown")
    /// The guard does not hold: the grant is gone or was made again.
    public static let guardFailed = ErrorCode(rawValue: "GuardFailed")
    /// The client is closed.
    public static let clientClosed = ErrorCode(rawValue: "ClientClosed")
    /// No such recipe instance; see `quorate recipe list`.
    public static let unknownInstance = ErrorCode(rawValue: "UnknownInstance")
    /// The recipe has no such method.
    public static let unknownMethod = ErrorCode(rawValue: "UnknownMethod")
    /// The caller is not the owner.
    public static let notOwner = ErrorCode(rawValue: "NotOwner")
    /// The fencing token is not that of the current grant.
    public static let staleFence = ErrorCode(rawValue: "StaleFence")
    /// The call contradicts the recipe's state.
    public static let conflict = ErrorCode(rawValue: "Conflict")
    /// Not available now, and the call asked not to wait.
    public static let wouldBlock = ErrorCode(rawValue: "WouldBlock")
    /// The recipe does not support this.
    public static let unsupported = ErrorCode(rawValue: "Unsupported")
    /// The recipe failed; nothing of the call took place.
    public static let recipeFailed = ErrorCode(rawValue: "RecipeFailed")
    /// The recipe trapped; nothing of the call took place.
    public static let trapped = ErrorCode(rawValue: "Trapped")
    /// The call used up its fuel; it had no effect.
    public static let outOfFuel = ErrorCode(rawValue: "OutOfFuel")
    /// The recipe instance is suspended; see `quorate recipe describe`.
    public static let suspended = ErrorCode(rawValue: "Suspended")
    /// The recipe instance is not active; see `quorate recipe activate`.
    public static let inactive = ErrorCode(rawValue: "Inactive")
    /// The call was withdrawn before it was answered.
    public static let cancelled = ErrorCode(rawValue: "Cancelled")
    /// The call waited until its deadline.
    public static let deadlinePassed = ErrorCode(rawValue: "DeadlinePassed")
    /// No call of this number waits.
    public static let unknownCall = ErrorCode(rawValue: "UnknownCall")
    /// No component with this hash is installed; see `quorate recipe install`.
    public static let unknownPlugin = ErrorCode(rawValue: "UnknownPlugin")
    /// The component is refused.
    public static let pluginRefused = ErrorCode(rawValue: "PluginRefused")
    /// A recipe instance of this name exists.
    public static let instanceExists = ErrorCode(rawValue: "InstanceExists")
    /// A voter has not compiled the component yet; try again.
    public static let notCompiled = ErrorCode(rawValue: "NotCompiled")
    /// What the call names is not there.
    public static let notFound = ErrorCode(rawValue: "NotFound")
    /// This object belongs to the process that was forked: connect again in the child.
    public static let forked = ErrorCode(rawValue: "Forked")
    /// The client has a bug: the call may have been applied.
    public static let internalError = ErrorCode(rawValue: "InternalError")
    /// The lock, or whatever else was held, was lost before it was released.
    public static let leaseLost = ErrorCode(rawValue: "LeaseLost")

    /// Every code that this version knows.
    public static let all: [ErrorCode] = [
        .dataInconsistency, .connectionLoss, .marshallingError, .unimplemented, .operationTimeout,
        .badArguments, .unknownSession, .newConfigNoQuorum, .reconfigInProgress, .noNode, .noAuth,
        .badVersion, .noChildrenForEphemerals, .nodeExists, .notEmpty, .sessionExpired, .invalidAcl,
        .authFailed, .sessionMoved, .notReadOnly, .noWatcher, .quotaExceeded, .throttled, .outOfOrder, .stale,
        .resultTooOld, .noLeader, .overloaded, .closing, .tooLarge, .diskLow, .behind, .resync,
        .notInitialized, .wrongCluster, .digestSplit, .limitExceeded, .unknown, .guardFailed, .clientClosed,
        .unknownInstance, .unknownMethod, .notOwner, .staleFence, .conflict, .wouldBlock, .unsupported,
        .recipeFailed, .trapped, .outOfFuel, .suspended, .inactive, .cancelled, .deadlinePassed, .unknownCall,
        .unknownPlugin, .pluginRefused, .instanceExists, .notCompiled, .notFound, .forked, .internalError,
        .leaseLost,
    ]
}
