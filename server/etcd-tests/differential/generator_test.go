package differential

import (
	"bytes"
	"math/rand/v2"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

// There are twelve keys at most, because etcd's sorting keeps ties in order only up to that length.
var keys = []string{"\x00", "/", "/a", "/a\x00", "/a-b", "/a/", "/a//b", "/a/b", "/a0", "b", "\xc3\x28", "\xff\xff"}

var leases = []int64{1, 0x7fff_ffff_ffff_ffff, -5}

// generator makes random requests. It leaves out etcd's accidents: negative revisions, a sort target
// without an order, and keys that a nested Txn writes twice.
type generator struct {
	*rand.Rand
	revision, boundary int64
}

func pick[T any](g *generator, choices ...T) T {
	return choices[g.IntN(len(choices))]
}

func (g *generator) oneIn(n int) bool {
	return g.IntN(n) == 0
}

func (g *generator) key() []byte {
	if g.oneIn(150) {
		return nil
	}
	return []byte(pick(g, keys...))
}

func (g *generator) rangeEnd() []byte {
	return []byte(pick(g, "", "", "\x00", pick(g, keys...)))
}

func (g *generator) value() []byte {
	return []byte(pick(g, "", "1", "2", "10", "\x00\xff"))
}

// someRevision returns a revision near the boundary, near the present, or between them.
func (g *generator) someRevision() int64 {
	between := g.boundary + g.Int64N(g.revision-g.boundary+1)
	return max(0, pick(g, g.boundary, g.revision, between, between)+g.Int64N(3)-1)
}

func (g *generator) rarelyRevision(n int) int64 {
	if g.oneIn(n) {
		return g.someRevision()
	}
	return 0
}

func (g *generator) request() (string, proto.Message) {
	switch roll := g.IntN(100); {
	case roll < 25:
		return "Range", g.read()
	case roll < 50:
		return "Put", g.put()
	case roll < 55:
		return "DeleteRange", g.delete()
	case roll < 87:
		return "Txn", g.unambiguousTxn()
	case roll < 89:
		return "Compact", &pb.CompactionRequest{Revision: max(1, g.someRevision()), Physical: true}
	case roll < 94:
		ttl := pick[int64](g, 3600, 7200, 9_000_000_000, 9_000_000_001)
		return "LeaseGrant", &pb.LeaseGrantRequest{ID: pick(g, leases...), TTL: ttl}
	case roll < 96:
		return "LeaseRevoke", &pb.LeaseRevokeRequest{ID: pick(g, leases...)}
	case roll < 99:
		return "LeaseTimeToLive", &pb.LeaseTimeToLiveRequest{ID: pick(g, leases...), Keys: g.oneIn(2)}
	default:
		return "LeaseLeases", &pb.LeaseLeasesRequest{}
	}
}

func (g *generator) read() *pb.RangeRequest {
	request := &pb.RangeRequest{
		Key:               g.key(),
		RangeEnd:          g.rangeEnd(),
		Limit:             pick[int64](g, 0, 0, 1, 2, 5),
		Revision:          g.rarelyRevision(4),
		KeysOnly:          g.oneIn(6),
		CountOnly:         g.oneIn(8),
		MinModRevision:    g.rarelyRevision(10),
		MaxModRevision:    g.rarelyRevision(10),
		MinCreateRevision: g.rarelyRevision(10),
		MaxCreateRevision: g.rarelyRevision(10),
	}
	if g.oneIn(3) {
		request.SortOrder = pick(g, pb.RangeRequest_ASCEND, pb.RangeRequest_DESCEND)
		request.SortTarget = pb.RangeRequest_SortTarget(g.IntN(5))
	}
	return request
}

func (g *generator) put() *pb.PutRequest {
	request := &pb.PutRequest{Key: g.key(), PrevKv: g.oneIn(2), IgnoreValue: g.oneIn(12), IgnoreLease: g.oneIn(12)}
	if !request.IgnoreValue || g.oneIn(8) {
		request.Value = g.value()
	}
	if g.oneIn(5) {
		request.Lease = pick(g, leases...)
	}
	return request
}

func (g *generator) delete() *pb.DeleteRangeRequest {
	request := &pb.DeleteRangeRequest{Key: g.key(), PrevKv: g.oneIn(2)}
	if g.oneIn(2) {
		request.RangeEnd = g.rangeEnd()
	}
	return request
}

func (g *generator) comparison() *pb.Compare {
	compare := &pb.Compare{
		Key:    g.key(),
		Result: pb.Compare_CompareResult(g.IntN(4)),
		Target: pb.Compare_CompareTarget(g.IntN(5)),
	}
	if g.oneIn(4) {
		compare.RangeEnd = g.rangeEnd()
	}

	switch compare.Target {
	case pb.Compare_VERSION:
		compare.TargetUnion = &pb.Compare_Version{Version: g.Int64N(4)}
	case pb.Compare_CREATE:
		compare.TargetUnion = &pb.Compare_CreateRevision{CreateRevision: g.rarelyRevision(2)}
	case pb.Compare_MOD:
		compare.TargetUnion = &pb.Compare_ModRevision{ModRevision: g.rarelyRevision(2)}
	case pb.Compare_VALUE:
		compare.TargetUnion = &pb.Compare_Value{Value: g.value()}
	case pb.Compare_LEASE:
		compare.TargetUnion = &pb.Compare_Lease{Lease: pick(g, 0, pick(g, leases...))}
	}
	return compare
}

func (g *generator) txn(depth int) *pb.TxnRequest {
	txn := &pb.TxnRequest{Success: g.operations(depth), Failure: g.operations(depth)}
	for range g.IntN(3) {
		txn.Compare = append(txn.Compare, g.comparison())
	}
	return txn
}

func (g *generator) operations(depth int) (operations []*pb.RequestOp) {
	for range g.IntN(4) {
		operation := &pb.RequestOp{}
		switch roll := g.IntN(10); {
		case roll < 4:
			operation.Request = &pb.RequestOp_RequestPut{RequestPut: g.put()}
		case roll < 5:
			operation.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: g.delete()}
		case roll < 7 && depth < 2:
			operation.Request = &pb.RequestOp_RequestTxn{RequestTxn: g.txn(depth + 1)}
		default:
			// Among several mistakes in a Txn, Quorate reports a read without a key first.
			read := g.read()
			read.Key = []byte(pick(g, keys...))
			operation.Request = &pb.RequestOp_RequestRange{RequestRange: read}
		}
		operations = append(operations, operation)
	}
	return operations
}

// unambiguousTxn returns a Txn without a Put in a deleted range, which etcd overlooks in some
// cases. The scripts test the cases that it refuses.
func (g *generator) unambiguousTxn() *pb.TxnRequest {
	for {
		txn := g.txn(0)
		if !putsDeletedKey(txn.Success) && !putsDeletedKey(txn.Failure) {
			return txn
		}
	}
}

func putsDeletedKey(branch []*pb.RequestOp) bool {
	operations := flatten(branch)
	for _, first := range operations {
		for _, second := range operations {
			put := first.GetRequestPut()
			deletion := second.GetRequestDeleteRange()
			if put != nil && deletion != nil && covers(deletion, put.Key) {
				return true
			}
		}
	}
	return false
}

func covers(deletion *pb.DeleteRangeRequest, key []byte) bool {
	isBeforeEnd := string(deletion.RangeEnd) == "\x00" || bytes.Compare(key, deletion.RangeEnd) < 0
	return bytes.Equal(key, deletion.Key) || bytes.Compare(key, deletion.Key) > 0 && isBeforeEnd
}

func flatten(branch []*pb.RequestOp) (operations []*pb.RequestOp) {
	for _, operation := range branch {
		operations = append(operations, operation)
		if nested := operation.GetRequestTxn(); nested != nil {
			operations = append(operations, flatten(nested.Success)...)
			operations = append(operations, flatten(nested.Failure)...)
		}
	}
	return operations
}
