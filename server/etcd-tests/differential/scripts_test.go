package differential

import (
	"fmt"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	election "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lock "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/protobuf/encoding/protojson"

	"quorate/etcd-tests/cluster"
)

func put(key string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key)}}}
}

func puts(count int) (operations []*pb.RequestOp) {
	for number := range count {
		operations = append(operations, put(fmt.Sprint("many", number)))
	}
	return operations
}

func nested(operations ...*pb.RequestOp) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Success: operations}}}
}

func TestInvalidRequestsGetEqualErrors(t *testing.T) {
	withBothProtocols(t, func(p *pair) {
		deletion := &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{
			RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte("a"), RangeEnd: []byte("c")},
		}}
		for _, branch := range [][]*pb.RequestOp{
			puts(128), puts(129), {nested(puts(127)...)}, {nested(puts(128)...)},
			{put("b"), put("b")}, {put("b"), deletion}, {deletion, nested(put("b"))},
			{deletion, put("c")}, {deletion, deletion},
		} {
			p.call("Txn", &pb.TxnRequest{Success: branch})
			p.call("Txn", &pb.TxnRequest{Failure: branch})
		}

		p.call("Put", &pb.PutRequest{Key: []byte("large"), Value: make([]byte, 1_500_000)})
		p.call("Put", &pb.PutRequest{Key: []byte("large"), Value: make([]byte, 1_600_000)})
		p.call("Range", &pb.RangeRequest{Key: []byte("a"), SortOrder: 7})
		p.call("Range", &pb.RangeRequest{Key: []byte("a"), SortTarget: 7})
		p.call("LeaseGrant", &pb.LeaseGrantRequest{ID: 9, TTL: 1})
	})
}

func TestTheGatewayReadsTheSameSpellings(t *testing.T) {
	p := newPair(t, 1, true)
	for _, request := range [][2]string{
		{"/v3/kv/put", `{"key": "YQ==", "value": null, "prevKv": true, "unknown": [1]}`},
		{"/v3beta/kv/range", `{"key": "YQ", "rangeEnd": "AA==", "limit": 1, "sort_order": 2}`},
		{"/v3/kv/txn", `{"compare": [{"key": "YQ==", "target": "MOD", "mod_revision": 2}]}`},
		{"/v3/kv/range", ``},
		{"/v3/lease/grant", `{"ID": 7, "TTL": "600"}`},
		{"/v3/lease/keepalive", `{"ID": 7}`},
		{"/v3/lease/keepalive", `{"ID": 8}`},
		{"/v3/kv/lease/timetolive", `{"ID": 7}`},
		{"/v3/kv/lease/leases", `{}`},
		{"/v3/kv/lease/revoke", `{"ID": 7}`},
		{"/v3/maintenance/alarm", `{}`},
	} {
		answer := func(s *side) string {
			code, body := p.post(s, request[0], request[1])
			return fmt.Sprint(code, " ", canonical(body))
		}
		p.compare(fmt.Sprint(request), answer(p.etcd), answer(p.ours))
	}

	// The texts of these errors come from the parsers.
	for _, malformed := range []string{`{"key": `, `{"key": "!"}`, `{"limit": "x"}`, `[]`} {
		expected, _ := p.post(p.etcd, "/v3/kv/range", malformed)
		actual, _ := p.post(p.ours, "/v3/kv/range", malformed)
		p.compare(malformed, fmt.Sprint(expected), fmt.Sprint(actual))
	}
}

func TestWatchesAreCreatedRefusedAndCanceledAlike(t *testing.T) {
	p := newPair(t, 1, false)
	converse := func(s *side) (answers []string) {
		stream, err := pb.NewWatchClient(s.connections[0]).Watch(p.ctx)
		cluster.Check(t, err)

		for _, text := range watchRequests {
			request := &pb.WatchRequest{}
			cluster.Check(t, protojson.Unmarshal([]byte(text), request))
			cluster.Check(t, stream.Send(request))
			response, err := stream.Recv()
			cluster.Check(t, err)
			answers = append(answers, canonical([]byte(show(response))))
		}
		return answers
	}

	expected := converse(p.etcd)
	for at, actual := range converse(p.ours) {
		p.compare(watchRequests[at], expected[at], actual)
	}
}

// Each of these requests has exactly one answer.
var watchRequests = []string{
	`{"create_request": {"key": "YQ=="}}`,
	`{"create_request": {"key": "YQ==", "watch_id": 1}}`,
	`{"create_request": {"key": "YQ=="}}`,
	`{"create_request": {"key": "YQ==", "watch_id": 2}}`,
	`{"create_request": {"key": "Yg==", "range_end": "YQ=="}}`,
	`{"create_request": {"key": "YQ==", "range_end": "YQ=="}}`,
	`{"create_request": {}}`,
	`{"progress_request": {}}`,
	`{"cancel_request": {"watch_id": 1}}`,
	`{"create_request": {"key": "YQ==", "watch_id": 1, "start_revision": 99}}`,
}

func TestLocksAndElectionsGetEqualAnswers(t *testing.T) {
	withBothProtocols(t, func(p *pair) {
		name := []byte("name")
		everything := &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}
		p.call("LeaseGrant", &pb.LeaseGrantRequest{ID: 0xab, TTL: 600})

		p.call("Lock", &lock.LockRequest{Name: name, Lease: 0xcd})
		held := p.call("Lock", &lock.LockRequest{Name: name, Lease: 0xab}).(*lock.LockResponse)
		p.call("Lock", &lock.LockRequest{Name: name, Lease: 0xab})
		p.call("Range", everything)
		for _, key := range [][]byte{held.Key, held.Key, nil} {
			p.call("Unlock", &lock.UnlockRequest{Key: key})
		}

		p.call("Leader", &election.LeaderRequest{Name: name})
		p.call("Campaign", &election.CampaignRequest{Name: name, Lease: 0xcd})
		campaign := &election.CampaignRequest{Name: name, Lease: 0xab, Value: []byte("first")}
		leader := p.call("Campaign", campaign).(*election.CampaignResponse).Leader

		// If a campaign changes the leader's value, etcd's header has the revision before that change.
		campaign.Value = []byte("again")
		p.send(p.etcd, "Campaign", campaign)
		p.send(p.ours, "Campaign", campaign)
		p.call("Range", everything)

		// The second round is that of a leader that has resigned.
		for _, key := range []*election.LeaderKey{leader, leader, nil} {
			p.call("Proclaim", &election.ProclaimRequest{Leader: key, Value: []byte("second")})
			p.call("Leader", &election.LeaderRequest{Name: name})
			p.call("Resign", &election.ResignRequest{Leader: key})
			p.call("Range", everything)
		}
	})
}

func TestUsersAndRolesGetEqualAnswers(t *testing.T) {
	withBothProtocols(t, func(p *pair) {
		p.manageUsers()
		p.call("AuthEnable", &pb.AuthEnableRequest{})
		p.call("Authenticate", &pb.AuthenticateRequest{Name: "ann", Password: "wrong"})
		p.call("Authenticate", &pb.AuthenticateRequest{Name: "none", Password: "wrong"})
		p.useKeys()

		p.etcd.token = "wrong"
		p.ours.token = "wrong"
		p.call("Range", &pb.RangeRequest{Key: []byte("a")})

		p.logIn("ann")
		p.useKeys()
		p.call("UserGet", &pb.AuthUserGetRequest{Name: "ann"})
		p.call("UserGet", &pb.AuthUserGetRequest{Name: "root"})
		p.call("RoleGet", &pb.AuthRoleGetRequest{Role: "app"})
		p.call("UserList", &pb.AuthUserListRequest{})
		p.call("RoleAdd", &pb.AuthRoleAddRequest{Name: "mine"})
		p.call("AuthDisable", &pb.AuthDisableRequest{})

		p.logIn("root")
		p.useKeys()
		p.call("AuthStatus", &pb.AuthStatusRequest{})
		p.call("UserDelete", &pb.AuthUserDeleteRequest{Name: "root"})
		p.call("RoleDelete", &pb.AuthRoleDeleteRequest{Role: "root"})
		p.call("UserRevokeRole", &pb.AuthUserRevokeRoleRequest{Name: "root", Role: "root"})
		p.call("RoleDelete", &pb.AuthRoleDeleteRequest{Role: "app"})
		p.call("UserGet", &pb.AuthUserGetRequest{Name: "ann"})
		p.call("AuthDisable", &pb.AuthDisableRequest{})
	})
}

// manageUsers creates root, and ann with some permissions, and makes the usual mistakes on the way.
func (p *pair) manageUsers() {
	p.call("AuthStatus", &pb.AuthStatusRequest{})
	p.call("Authenticate", &pb.AuthenticateRequest{Name: "root", Password: "secret"})
	p.call("AuthEnable", &pb.AuthEnableRequest{})
	for _, name := range []string{"root", "ann", "ann", ""} {
		p.call("UserAdd", &pb.AuthUserAddRequest{Name: name, Password: "secret"})
	}
	p.call("AuthEnable", &pb.AuthEnableRequest{})

	for _, name := range []string{"root", "app", "app", ""} {
		p.call("RoleAdd", &pb.AuthRoleAddRequest{Name: name})
	}
	for _, grant := range [][2]string{{"root", "root"}, {"ann", "app"}, {"ann", "none"}, {"none", "app"}} {
		p.call("UserGrantRole", &pb.AuthUserGrantRoleRequest{User: grant[0], Role: grant[1]})
	}
	for _, permission := range []*authpb.Permission{
		{PermType: authpb.Permission_READWRITE, Key: []byte("b"), RangeEnd: []byte("c")},
		{PermType: authpb.Permission_READ, Key: []byte("a"), RangeEnd: []byte("b")},
		{PermType: authpb.Permission_WRITE, Key: []byte("d")},
		{PermType: authpb.Permission_READ, Key: []byte("z"), RangeEnd: []byte("a")},
		nil,
	} {
		p.call("RoleGrantPermission", &pb.AuthRoleGrantPermissionRequest{Name: "app", Perm: permission})
	}

	p.call("RoleRevokePermission", &pb.AuthRoleRevokePermissionRequest{Role: "app", Key: []byte("x")})
	p.call("UserRevokeRole", &pb.AuthUserRevokeRoleRequest{Name: "ann", Role: "root"})
	p.call("UserChangePassword", &pb.AuthUserChangePasswordRequest{Name: "none", Password: "x"})
	p.call("UserDelete", &pb.AuthUserDeleteRequest{Name: "none"})
	p.call("RoleDelete", &pb.AuthRoleDeleteRequest{Role: "none"})
	for _, name := range []string{"root", "app", "ann"} {
		p.call("RoleGet", &pb.AuthRoleGetRequest{Role: name})
		p.call("UserGet", &pb.AuthUserGetRequest{Name: name})
	}
	p.call("UserList", &pb.AuthUserListRequest{})
	p.call("RoleList", &pb.AuthRoleListRequest{})
}

func (p *pair) logIn(name string) {
	for _, s := range []*side{p.etcd, p.ours} {
		s.token = ""
		answer := p.send(s, "Authenticate", &pb.AuthenticateRequest{Name: name, Password: "secret"})
		if answer.message == nil {
			p.t.Fatalf("%s can't log in: %s", name, answer.text)
		}
		s.token = answer.message.(*pb.AuthenticateResponse).Token
	}
}

// useKeys reads and writes inside and outside of ann's permissions.
func (p *pair) useKeys() {
	for _, key := range []string{"a", "b", "c", "d"} {
		p.call("Put", &pb.PutRequest{Key: []byte(key)})
		p.call("Put", &pb.PutRequest{Key: []byte(key), PrevKv: true})
		p.call("Range", &pb.RangeRequest{Key: []byte(key)})
		p.call("Range", &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte(key + "0")})
		p.call("Txn", &pb.TxnRequest{Failure: []*pb.RequestOp{put(key)}})
		p.call("DeleteRange", &pb.DeleteRangeRequest{Key: []byte(key)})
	}
}
