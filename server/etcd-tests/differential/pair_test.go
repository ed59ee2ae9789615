// Package differential sends the same requests to genuine etcd and to Quorate, and compares whole
// answers, codes and texts. It uses etcd's own message types, so a mistake in Quorate's can't be in
// both ends. The allowed differences are in `normalize` and in the generator, and docs/etcd.md
// lists them.
package differential

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"quorate/etcd-tests/cluster"
)

// paths has the path in the JSON gateway of each method that the tests call through it.
var paths = map[string]string{
	"Range": "kv/range", "Put": "kv/put", "DeleteRange": "kv/deleterange", "Txn": "kv/txn",
	"Compact": "kv/compaction", "LeaseGrant": "lease/grant", "LeaseRevoke": "lease/revoke",
	"LeaseTimeToLive": "lease/timetolive", "LeaseLeases": "lease/leases",
	"Lock": "lock/lock", "Unlock": "lock/unlock", "Campaign": "election/campaign",
	"Proclaim": "election/proclaim", "Leader": "election/leader", "Resign": "election/resign",
	"AuthEnable": "auth/enable", "AuthDisable": "auth/disable", "AuthStatus": "auth/status",
	"Authenticate": "auth/authenticate", "UserAdd": "auth/user/add", "UserGet": "auth/user/get",
	"UserList": "auth/user/list", "UserDelete": "auth/user/delete",
	"UserChangePassword": "auth/user/changepw", "UserGrantRole": "auth/user/grant",
	"UserRevokeRole": "auth/user/revoke", "RoleAdd": "auth/role/add", "RoleGet": "auth/role/get",
	"RoleList": "auth/role/list", "RoleDelete": "auth/role/delete",
	"RoleGrantPermission": "auth/role/grant", "RoleRevokePermission": "auth/role/revoke",
}

var services = []protoreflect.FullName{
	"etcdserverpb.KV", "etcdserverpb.Lease", "etcdserverpb.Auth", "v3lockpb.Lock", "v3electionpb.Election",
}

// side is one of the two clusters. Its nodes get the requests in turn.
type side struct {
	*cluster.Cluster
	connections []*grpc.ClientConn
	turn        int
	token       string
}

// pair is both clusters.
type pair struct {
	t          *testing.T
	ctx        context.Context
	etcd, ours *side
	useJSON    bool
}

func newPair(t *testing.T, nodes int, useJSON bool) *pair {
	return &pair{
		t:       t,
		etcd:    newSide(t, cluster.Etcd(t, cluster.Options{Nodes: 1})),
		ours:    newSide(t, cluster.Subject(t, cluster.Options{Nodes: nodes})),
		ctx:     cluster.Context(t),
		useJSON: useJSON,
	}
}

// withBothProtocols runs a test on new clusters through gRPC, and again through JSON.
func withBothProtocols(t *testing.T, test func(*pair)) {
	t.Run("gRPC", func(t *testing.T) { test(newPair(t, 1, false)) })
	t.Run("JSON", func(t *testing.T) { test(newPair(t, 1, true)) })
}

func newSide(t *testing.T, c *cluster.Cluster) *side {
	s := &side{Cluster: c}
	for _, node := range c.Nodes {
		connection, err := grpc.NewClient(node.Address, grpc.WithTransportCredentials(insecure.NewCredentials()))
		cluster.Check(t, err)
		t.Cleanup(func() { connection.Close() })
		s.connections = append(s.connections, connection)
	}
	return s
}

func (s *side) next() int {
	s.turn = (s.turn + 1) % len(s.Nodes)
	return s.turn
}

// answer is an answer in the form that is compared, and as a message unless it is an error.
type answer struct {
	text    string
	message proto.Message
}

// call sends a request to both sides, and returns etcd's answer; nil if that is an error.
func (p *pair) call(name string, request proto.Message) proto.Message {
	p.t.Helper()
	expected := p.send(p.etcd, name, request)
	actual := p.send(p.ours, name, request)
	p.compare(name+" "+show(request), expected.text, actual.text)
	return expected.message
}

func (p *pair) compare(request, expected, actual string) {
	p.t.Helper()
	if expected != actual {
		p.t.Errorf("%.1500s\n   etcd: %.1500s\nQuorate: %.1500s", request, expected, actual)
	}
}

func (p *pair) send(s *side, name string, request proto.Message) answer {
	method := findMethod(name)
	output, err := protoregistry.GlobalTypes.FindMessageByName(method.Output().FullName())
	cluster.Check(p.t, err)
	response := output.New().Interface()

	if p.useJSON {
		code, body := p.post(s, "/v3/"+paths[name], show(request))
		if code != http.StatusOK {
			return answer{text: fmt.Sprint(code, " ", canonical(body))}
		}
		cluster.Check(p.t, protojson.Unmarshal(body, response))
		return answer{canonical(body), response}
	}

	ctx := p.ctx
	if s.token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "token", s.token)
	}
	path := fmt.Sprintf("/%s/%s", method.Parent().FullName(), name)
	connection := s.connections[s.next()]
	if len(s.Nodes) > 1 && mayBeStale(request) {
		_, err := pb.NewKVClient(connection).Range(ctx, &pb.RangeRequest{Key: []byte("none")})
		cluster.Check(p.t, err)
	}
	if err := connection.Invoke(ctx, path, request, response); err != nil {
		return answer{text: status.Convert(err).String()}
	}
	return answer{canonical([]byte(show(response))), response}
}

// mayBeStale returns whether a node may answer a request before it has caught up with the leader.
func mayBeStale(request proto.Message) bool {
	switch request := request.(type) {
	case *pb.TxnRequest:
		return len(request.Success)+len(request.Failure) == 0
	case *pb.LeaseLeasesRequest, *pb.LeaseTimeToLiveRequest:
		return true
	}
	return false
}

func (p *pair) post(s *side, path, body string) (int, []byte) {
	response := p.open(s, path, body)
	defer response.Body.Close()

	answer, err := io.ReadAll(response.Body)
	cluster.Check(p.t, err)
	return response.StatusCode, answer
}

func (p *pair) open(s *side, path, body string) *http.Response {
	url := s.URLs()[s.next()] + path
	request, err := http.NewRequestWithContext(p.ctx, http.MethodPost, url, strings.NewReader(body))
	cluster.Check(p.t, err)
	if s.token != "" {
		request.Header.Set("Authorization", s.token)
	}

	response, err := http.DefaultClient.Do(request)
	cluster.Check(p.t, err)
	return response
}

func findMethod(name string) protoreflect.MethodDescriptor {
	for _, service := range services {
		full := service.Append(protoreflect.Name(name))
		if method, err := protoregistry.GlobalFiles.FindDescriptorByName(full); err == nil {
			return method.(protoreflect.MethodDescriptor)
		}
	}
	panic("no service has the method " + name)
}

func show(message proto.Message) string {
	text, _ := protojson.MarshalOptions{UseProtoNames: true}.Marshal(message)
	return string(text)
}

// canonical returns JSON with sorted fields, and without the allowed differences.
func canonical(text []byte) string {
	var value any
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if decoder.Decode(&value) != nil {
		return string(text)
	}

	normalize(value)
	sorted, _ := json.Marshal(value)
	return string(sorted)
}

func normalize(value any) {
	switch value := value.(type) {
	case []any:
		for _, item := range value {
			normalize(item)
		}
	case map[string]any:
		for _, own := range []string{"cluster_id", "member_id", "raft_term", "token", "authRevision"} {
			delete(value, own)
		}
		// The remaining time of a lease depends on the moment.
		if value["grantedTTL"] != nil {
			delete(value, "TTL")
		}
		// etcd lists these in no fixed order.
		for _, name := range []string{"keys", "leases"} {
			list, _ := value[name].([]any)
			slices.SortFunc(list, func(a, b any) int { return strings.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
		}
		// Only `keys_only` leaves out a value here. With it, etcd also leaves out the lease.
		if value["mod_revision"] != nil && value["value"] == nil {
			delete(value, "lease")
		}

		for _, field := range value {
			normalize(field)
		}
	}
}

// revision returns etcd's current revision.
func (p *pair) revision() int64 {
	return p.call("Range", &pb.RangeRequest{Key: []byte("none")}).(*pb.RangeResponse).Header.Revision
}
