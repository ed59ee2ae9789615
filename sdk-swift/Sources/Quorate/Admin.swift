/// Administration of the cluster: members, sessions, and the components of recipes.
public struct Admin: Sendable {
    let client: QuorateClient
    let arguments: Arguments

    /// Returns how the cluster is.
    public func status() async throws -> ClusterStatus { try await client.request("admin.status", arguments) }

    /// Initialises a new cluster.
    ///
    /// - Parameter single: The cluster has this node alone.
    @discardableResult
    public func initialize(single: Bool = false) async throws -> [ClusterMember] {
        try await client.request("admin.init", arguments.with("single", single))
    }

    /// Adds a node.
    @discardableResult
    public func addMember(peerAddress: String, voter: Bool = false) async throws -> Membership {
        try await client.request("admin.add_member", arguments.with("peer_address", peerAddress).with("voter", voter))
    }

    /// Makes a node a voter.
    @discardableResult
    public func promoteMember(_ id: UInt64) async throws -> Membership {
        try await client.request("admin.promote_member", arguments.with("id", id))
    }

    /// Removes a node.
    @discardableResult
    public func removeMember(_ id: UInt64) async throws -> Membership {
        try await client.request("admin.remove_member", arguments.with("id", id))
    }

    /// Replaces a node by another one.
    @discardableResult
    public func replaceMember(_ old: UInt64, by new: UInt64) async throws -> Membership {
        try await client.request("admin.replace_member", arguments.with("old", old).with("new", new))
    }

    /// Makes another node the leader. Without an id the cluster chooses one.
    @discardableResult
    public func transferLeader(to id: UInt64? = nil) async throws -> Membership {
        try await client.request("admin.transfer_leader", arguments.with("to", id))
    }

    /// Returns a token with which a new node may join.
    public func joinToken() async throws -> JoinToken { try await client.request("admin.join_token", arguments) }

    /// Returns a page of sessions.
    ///
    /// - Parameter after: Only sessions with higher ids: the last id of the page before.
    public func sessions(after: UInt64? = nil, limit: Int? = nil) async throws -> SessionPage {
        try await client.request("admin.sessions", arguments.with("after", after).with("limit", limit))
    }

    /// Ends a session. Returns the zxid.
    @discardableResult
    public func closeSession(_ session: UInt64) async throws -> UInt64 {
        let zxid: ID = try await client.request("admin.close_session", arguments.with("session", session))
        return zxid.number
    }

    /// Waits until a new cluster has its standard recipes.
    public func waitForStandardRecipes() async throws {
        try await client.perform("admin.standard_recipes", arguments)
    }

    /// Returns the instances of recipes and their components, or those of one instance.
    public func recipes(instance: String? = nil) async throws -> Recipes {
        try await client.request("admin.recipes", arguments.with("instance", instance))
    }

    /// Installs a component from a file.
    @discardableResult
    public func install(file: String) async throws -> RecipeComponent {
        try await client.request("admin.install", arguments.with("file", file))
    }

    /// Removes a component that no instance uses.
    @discardableResult
    public func uninstall(component: String) async throws -> RecipeComponent {
        try await client.request("admin.uninstall", arguments.with("component", component))
    }

    /// Makes an instance run a component.
    @discardableResult
    public func activate(
        _ instance: String, component: String, configuration: (any Encodable & Sendable)? = nil
    ) async throws -> RecipeInstance {
        let arguments = arguments.with("instance", instance).with("component", component)
        return try await client.request("admin.activate", try arguments.with("config", data: configuration))
    }

    /// Makes another instance with the component of an existing one.
    @discardableResult
    public func createInstance(
        _ instance: String, like other: String, configuration: (any Encodable & Sendable)? = nil
    ) async throws -> RecipeInstance {
        let arguments = arguments.with("instance", instance).with("like", other)
        return try await client.request("admin.create_instance", try arguments.with("config", data: configuration))
    }

    /// Waits until an instance has migrated its data to its new component.
    @discardableResult
    public func waitForMigration(_ instance: String) async throws -> RecipeInstance {
        try await client.request("admin.wait_for_migration", arguments.with("instance", instance))
    }

    /// Makes an instance run its previous component.
    @discardableResult
    public func rollBack(_ instance: String) async throws -> RecipeInstance {
        try await client.request("admin.rollback", arguments.with("instance", instance))
    }

    /// Stops an instance from answering calls.
    @discardableResult
    public func suspend(_ instance: String) async throws -> RecipeInstance {
        try await client.request("admin.suspend", arguments.with("instance", instance))
    }

    /// Lets an instance answer calls again.
    @discardableResult
    public func resume(_ instance: String) async throws -> RecipeInstance {
        try await client.request("admin.resume", arguments.with("instance", instance))
    }

    /// Takes the component from an instance. Its data stay.
    @discardableResult
    public func deactivate(_ instance: String) async throws -> RecipeInstance {
        try await client.request("admin.deactivate", arguments.with("instance", instance))
    }

    /// Deletes an instance and its data.
    @discardableResult
    public func removeInstance(_ instance: String) async throws -> RecipeInstance {
        try await client.request("admin.remove_instance", arguments.with("instance", instance))
    }

    /// Returns the names of the isolated namespaces.
    public func namespaces() async throws -> [String] { try await client.request("admin.namespaces", arguments) }

    /// Creates a namespace with its own znodes, locks and queues. Clients use it with `?namespace=NAME`.
    public func createNamespace(_ name: String) async throws {
        try await client.perform("admin.create_namespace", arguments.with("name", name))
    }

    /// Removes an isolated namespace with everything in it.
    public func removeNamespace(_ name: String) async throws {
        try await client.perform("admin.remove_namespace", arguments.with("name", name))
    }
}

extension QuorateClient {
    /// Administration of the cluster that this client is connected to.
    ///
    /// - Parameters:
    ///   - target: Another cluster, or a certain node.
    ///   - timeout: How long each call may take.
    public func admin(_ target: String? = nil, timeout: Duration? = nil) -> Admin {
        Admin(client: self, arguments: Arguments().with("target", target).with("timeout_ms", timeout))
    }
}
