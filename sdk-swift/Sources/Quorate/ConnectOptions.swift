import Foundation
internal import QuorateNative

/// Certificates and the private key, as files or as PEM text.
public struct TLS: Hashable, Sendable {
    /// Where a certificate or a key comes from.
    public enum Source: Hashable, Sendable {
        /// The path of a PEM file.
        case file(String)
        /// PEM text.
        case pem(Data)

        var path: String? { if case .file(let path) = self { path } else { nil } }
        var text: Data? { if case .pem(let text) = self { text } else { nil } }
    }

    /// Certificate of the CA that signed the nodes' certificates.
    public var authority: Source?
    /// Certificate of this client.
    public var certificate: Source?
    /// Private key of this client.
    public var key: Source?
    /// The name in the nodes' certificates, if it isn't the name of the host.
    public var serverName: String?

    public init(
        authority: Source? = nil, certificate: Source? = nil, key: Source? = nil, serverName: String? = nil
    ) {
        (self.authority, self.certificate, self.key, self.serverName) = (authority, certificate, key, serverName)
    }

    var native: TlsOptions {
        TlsOptions(
            caFile: authority?.path, caPem: authority?.text, certFile: certificate?.path, certPem: certificate?.text,
            keyFile: key?.path, keyPem: key?.text, serverName: serverName)
    }
}

/// What proves who you are.
public struct Credential: Hashable, Sendable {
    /// The scheme, as in ACLs.
    public let scheme: String
    /// The secret, in the form of the scheme.
    public let secret: Data

    public init(scheme: String, secret: Data) { (self.scheme, self.secret) = (scheme, secret) }

    /// The secret of a token, as `quorate token create` shows it. It is sent to another machine with TLS only.
    public static func token(_ secret: String) -> Credential { Credential(scheme: "token", secret: Data(secret.utf8)) }

    /// A name and a password.
    public static func digest(_ user: String, _ password: String) -> Credential {
        Credential(scheme: "digest", secret: Data("\(user):\(password)".utf8))
    }
}

/// How to connect. `nil` selects the default.
public struct ConnectOptions: Hashable, Sendable {
    /// Name of a context of the command line. Use it without a connection string.
    public var context: String?
    /// How long the cluster keeps the session without hearing from this client.
    public var sessionTimeout: Duration?
    /// How long a call may take.
    public var operationTimeout: Duration?
    /// How long to try to connect. `nil`: connecting fails as soon as no address could be reached.
    public var connectTimeout: Duration?
    /// Connects for reads and watches only. The cluster keeps no session.
    public var sessionless = false
    /// Set it to decide whether a new session is opened after the old one was lost. If it is never set, one is opened
    /// unless the old one had created ephemeral znodes. Without a new session, calls fail until `reopen()`.
    public var reopensSession: Bool {
        get { reopen ?? false }
        set { reopen = newValue }
    }
    private var reopen: Bool?
    /// Who you are. Without any, the environment variables `QUORATE_TOKEN` and `QUORATE_AUTH` count.
    public var credentials: [Credential] = []
    /// The only cluster that is accepted: an id of 16 bytes.
    public var cluster: Data?
    /// Certificates. They replace those of the connection string.
    public var tls: TLS?

    public init(
        context: String? = nil, sessionTimeout: Duration? = nil, operationTimeout: Duration? = nil,
        connectTimeout: Duration? = nil, sessionless: Bool = false, reopensSession: Bool? = nil,
        credentials: [Credential] = [], cluster: Data? = nil, tls: TLS? = nil
    ) {
        self.context = context
        self.sessionTimeout = sessionTimeout
        self.operationTimeout = operationTimeout
        self.connectTimeout = connectTimeout
        self.sessionless = sessionless
        self.reopen = reopensSession
        self.credentials = credentials
        self.cluster = cluster
        self.tls = tls
    }

    var native: QuorateNative.ConnectOptions {
        QuorateNative.ConnectOptions(
            context: context, timeoutMs: sessionTimeout?.milliseconds,
            operationTimeoutMs: operationTimeout?.milliseconds, connectTimeoutMs: connectTimeout?.milliseconds,
            sessionless: sessionless, reopen: reopen,
            credentials: credentials.map { QuorateNative.Credential(scheme: $0.scheme, secret: $0.secret) },
            cluster: cluster, tls: tls?.native)
    }
}
