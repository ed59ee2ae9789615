import Foundation
import Quorate
import Testing

@Suite struct ZnodeTests {
    @Test func everyOperationOnZnodesWorks() async throws {
        let client = try await connect(ConnectOptions(credentials: [.digest("ann", "secret")]))
        try await client.create("/znodes", "a")
        let stat = try await client.set("/znodes", "b", version: 0)
        #expect(stat.version == 1 && stat.dataLength == 1)
        #expect(await code { try await client.set("/znodes", "c", version: 0) } == .badVersion)
        let node = try await client.get("/znodes")
        #expect(node.text == "b" && node.stat == stat && abs(node.stat.created.timeIntervalSinceNow) < 600)
        #expect(try await client.get("/znodes", local: true).path == "/znodes")
        #expect(try await client.exists("/znodes/none") == nil)

        try await client.ensurePath("/znodes/x/y")
        let first = try await client.create("/znodes/job-", mode: .ephemeral, sequential: true)
        #expect(first.hasPrefix("/znodes/job-") && first.count > 13)
        try await client.create("/znodes/ttl", "t", mode: .ttl(.seconds(60)))
        try await client.create("/znodes/container", mode: .container)
        #expect(try await client.children("/znodes").count == 4)
        #expect(try await client.children("/znodes", prefix: "t") == ["ttl"])
        let children = try await client.children("/znodes", prefix: "ttl", withData: true)
        #expect(children.first?.data == Data("t".utf8) && children.first?.stat?.version == 0)
        let page = try await client.childrenPage("/znodes", size: 3)
        #expect(page.children.count == 3 && page.more)
        #expect(try await client.count("/znodes") == 5)
        #expect(try await client.ephemerals("/znodes") == [first])
        #expect(try await client.sync() > 0)

        #expect(try await client.acl("/znodes").acl == [.anyone(.all)])
        try await client.setACL("/znodes/x", [.creator(), .anyone([.read])], version: 0)
        let acl = try await client.acl("/znodes/x").acl
        #expect(acl.map(\.scheme) == ["digest", "world"] && acl[0].id.hasPrefix("ann:") && acl[1].permissions == .read)
        #expect(try await client.identities().contains { $0.hasPrefix("digest:ann") })
        let stranger = try await connect()
        #expect(await code { try await stranger.set("/znodes/x", "no") } == .noAuth)

        #expect(await code { try await client.delete("/znodes") } == .notEmpty)
        try await client.delete("/znodes/container")
        #expect(try await client.deleteTree("/znodes") == 5)
        try await client.close()
        #expect(client.state == .closed)
        #expect(await code { _ = try await client.get("/") } == .clientClosed)
    }

    @Test func aTracedClientSharesTheSession() async throws {
        let client = try await connect()
        let traced = try client.traced("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01")
        try await traced.create("/traced", "x")
        #expect(try await client.get("/traced").text == "x" && traced.session == client.session)
        #expect(await code { _ = try client.traced("4bf92f") } == .badArguments)
        try await client.close()
    }

    @Test func aTokenIsAnIdentityWithGrants() async throws {
        let client = try await connect()
        let admin = client.admin()
        let made = try await admin.createToken("swift", grants: ["read:/swift"], valid: .seconds(60), note: "a test")
        try await admin.createRole("swift", grants: ["write:/swift"])
        try await admin.giveRole("swift", to: "token:swift")
        let device = try await connect(ConnectOptions(credentials: [.token(made.secret)]))
        let known = try await device.admin().whoAmI()
        #expect(known.identities.contains("token:swift") && known.roles == ["swift"])
        #expect(known.grants == ["read:/swift", "write:/swift"])
        #expect(try await admin.testAccess("write:/other", of: "token:swift").granted == false)
        #expect(try await admin.access().tokens.contains { $0.name == "swift" && $0.note == "a test" })
        try await admin.revokeToken("swift")
        try await admin.removeRole("swift")
        #expect(try await admin.audit(last: 100).isEmpty == false)
        #expect(await code { _ = try await connect(ConnectOptions(credentials: [.token(made.secret)])) } == .authFailed)
    }

    @Test func quotasAreSetAndKept() async throws {
        let client = try await connect()
        try await client.create("/quota")
        try await client.setQuota("/quota", .init(count: 1, hardCount: 2))
        #expect(try await client.quota("/quota").limits == .init(count: 1, hardCount: 2))
        try await client.create("/quota/a")
        #expect(await code { try await client.create("/quota/b") } == .quotaExceeded)
    }

    @Test func transactionsApplyAllStepsOrNone() async throws {
        let client = try await connect()
        let applied = try await client.transaction(
            when: [.absent("/txn")],
            then: [.create("/txn", Data("1".utf8)), .create("/txn/a-", sequential: true), .createIfAbsent("/txn")])
        try #require(applied.succeeded && applied.results.map(\.kind) == [.created, .created, .existed])
        #expect(applied.results[1].path.hasPrefix("/txn/a-"))
        let other = try await client.transaction(
            when: [.version("/txn", 7)], then: [.delete("/txn")],
            orElse: [.set("/txn", Data("2".utf8), version: 0), .check("/txn"), .checkAbsent("/txn/none")])
        #expect(!other.succeeded && other.results.map(\.kind) == [.set, .checked, .checked])
        let stat = try #require(try await client.exists("/txn"))
        let holds = try await client.transaction(
            when: [
                .exists("/txn"), .mzxid("/txn", stat.mzxid), .czxid("/txn", stat.czxid),
                .data("/txn", Data("2".utf8)), .childCount("/txn", 1),
            ], then: [])
        #expect(holds.succeeded)
        do {
            let steps: [TransactionStep] = [.set("/txn", Data()), .delete("/txn/none")]
            try await client.transaction(then: steps)
            Issue.record("the second step can't succeed")
        } catch let error as QuorateError {
            #expect(error.step == 1 && error.code == .noNode && error.retry == .never && !error.maybeApplied)
        }
        #expect(try await client.get("/txn").text == "2")
    }

    @Test func dataAndNamesKeepEveryByte() async throws {
        let client = try await connect()
        let name = "/bytes \u{6F22} e\u{301} \"\\'%"
        let all = Data((0..<1_048_576).map { UInt8(truncatingIfNeeded: $0 &* 31 &+ $0 >> 8) })
        #expect(try await client.create(name, all) == name)
        #expect(try await client.get(name).data == all)
        #expect(try await client.set(name, Data()).dataLength == 0)
        #expect(try await client.get(name).data.isEmpty)
        #expect(await code { try await client.set(name, all + [0]) } == .tooLarge)
        #expect(try await client.count(name) == 0)
    }

    @Test func aNamespaceIsTheRootOfItsClient() async throws {
        let (client, shop) = (try await connect(), try Cluster.shared.get().target + "/shop")
        try await client.create("/shop")
        let inside = try await QuorateClient.connect(shop)
        try await inside.create("/rate", "10")
        #expect(try await client.get("/shop/rate").text == "10")
    }
}
