package differential

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"quorate/etcd-tests/cluster"
)

var (
	seed     = flag.Uint64("seed", 1, "seed of the random requests")
	requests = flag.Int("requests", 1200, "number of random requests in each test")
)

func TestRandomRequestsGetEqualAnswers(t *testing.T) {
	withBothProtocols(t, func(p *pair) { p.sendRandomRequests(1) })
}

func TestThreeNodesGiveEqualAnswersAndHaveEqualDigests(t *testing.T) {
	p := newPair(t, 3, false)
	p.sendRandomRequests(3)
	p.ours.CheckDigests()
}

func (p *pair) sendRandomRequests(stream uint64) {
	g := &generator{Rand: rand.New(rand.NewPCG(*seed, stream)), revision: 1}
	for number := range *requests {
		name, request := g.request()
		response := p.call(name, request)

		if headed, ok := response.(interface{ GetHeader() *pb.ResponseHeader }); ok {
			g.revision = max(g.revision, headed.GetHeader().GetRevision())
		}
		if compaction, ok := request.(*pb.CompactionRequest); ok && response != nil {
			g.boundary = compaction.Revision
		}
		if number%40 == 39 {
			p.replay(g)
		}
		if number%20 == 0 && !p.useJSON {
			p.compareRangeStream(g)
		}

		// After a difference the states may differ, so later differences would say nothing.
		if p.t.Failed() {
			p.t.Fatalf("request %d of -seed %d", number, *seed)
		}
	}
}

// compareRangeStream compares the merged parts of a streamed range.
func (p *pair) compareRangeStream(g *generator) {
	random := g.read()
	request := &pb.RangeRequest{
		Key: random.Key, RangeEnd: random.RangeEnd, Limit: random.Limit, Revision: random.Revision,
		KeysOnly: random.KeysOnly, CountOnly: random.CountOnly,
	}

	read := func(s *side) string {
		stream, err := pb.NewKVClient(s.connections[s.next()]).RangeStream(p.ctx, request)
		cluster.Check(p.t, err)

		whole := &pb.RangeResponse{}
		for {
			part, err := stream.Recv()
			if err == io.EOF {
				return canonical([]byte(show(whole)))
			}
			if err != nil {
				return err.Error()
			}
			proto.Merge(whole, part.RangeResponse)
		}
	}
	p.compare("RangeStream "+show(request), read(p.etcd), read(p.ours))
}

// replay compares the events of a watch from an earlier revision.
func (p *pair) replay(g *generator) {
	// The watch ends with the last key. Its Put and its deletion show that all events have arrived.
	last := []byte(keys[len(keys)-1])
	start := min(max(1, g.someRevision()), g.revision)
	p.call("Put", &pb.PutRequest{Key: last})
	p.call("DeleteRange", &pb.DeleteRangeRequest{Key: last})
	g.revision = p.revision()

	create := &pb.WatchCreateRequest{Key: []byte(pick(g, keys...)), StartRevision: start, PrevKv: g.oneIn(2)}
	create.RangeEnd = []byte(pick(g, "\x00", "\xff\xff\x00"))
	if g.oneIn(4) {
		create.Key = last
		create.RangeEnd = nil
	}

	end := g.revision
	if g.oneIn(3) {
		filter := pick(g, pb.WatchCreateRequest_NOPUT, pb.WatchCreateRequest_NODELETE)
		create.Filters = append(create.Filters, filter)
		if filter == pb.WatchCreateRequest_NODELETE {
			end--
		}
	}

	request := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}
	expected := p.watchUntil(p.etcd, request, end)
	actual := p.watchUntil(p.ours, request, end)
	for at := range min(len(expected), len(actual)) {
		p.compare(fmt.Sprintf("answer %d of Watch %s", at, show(request)), expected[at], actual[at])
		if p.t.Failed() {
			return
		}
	}
	p.compare("answers of Watch "+show(request), fmt.Sprint(len(expected)), fmt.Sprint(len(actual)))
}

// watchUntil returns the answers of a watch up to a revision, with one line for each event, because
// the servers may group events differently.
func (p *pair) watchUntil(s *side, request *pb.WatchRequest, end int64) (lines []string) {
	receive, stop := p.watch(s, request)
	defer stop()

	for {
		text := receive()
		response := &pb.WatchResponse{}
		cluster.Check(p.t, protojson.Unmarshal(text, response))
		if response.Canceled {
			return append(lines, fmt.Sprint("canceled ", response.CompactRevision, response.CancelReason))
		}

		var raw struct{ Events []json.RawMessage }
		cluster.Check(p.t, json.Unmarshal(text, &raw))
		if len(raw.Events) == 0 {
			lines = append(lines, canonical(text))
			continue
		}
		for _, event := range raw.Events {
			lines = append(lines, canonical(event))
		}
		if response.Events[len(response.Events)-1].Kv.ModRevision >= end {
			return lines
		}
	}
}

// watch opens a stream with one request. `receive` returns its next answer as JSON.
func (p *pair) watch(s *side, request *pb.WatchRequest) (receive func() []byte, stop func()) {
	if p.useJSON {
		body := p.open(s, "/v3/watch", show(request)).Body
		decoder := json.NewDecoder(body)
		receive = func() []byte {
			var line struct{ Result json.RawMessage }
			cluster.Check(p.t, decoder.Decode(&line))
			return line.Result
		}
		return receive, func() { body.Close() }
	}

	ctx, stop := context.WithCancel(p.ctx)
	stream, err := pb.NewWatchClient(s.connections[s.next()]).Watch(ctx)
	cluster.Check(p.t, err)

	// A node that is behind would report an older revision for the watch's creation.
	_, err = pb.NewKVClient(s.connections[s.turn]).Range(ctx, &pb.RangeRequest{Key: []byte("none")})
	cluster.Check(p.t, err)
	cluster.Check(p.t, stream.Send(request))

	receive = func() []byte {
		response, err := stream.Recv()
		cluster.Check(p.t, err)
		return []byte(show(response))
	}
	return receive, stop
}
