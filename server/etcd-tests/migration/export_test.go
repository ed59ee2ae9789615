// This file has the way back to etcd.

package migration

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/etcd-tests/cluster"
)

// requestBytes is the size limit of a request on both sides. etcd counts a header of its own.
const requestBytes = 1536 << 10

// export empties etcd, raises its revision above Quorate's, and returns the command.
func (s *sides) export() *exec.Cmd {
	ours := s.all(s.target, clientv3.WithCountOnly()).Header.Revision
	for s.all(s.source, clientv3.WithCountOnly()).Header.Revision <= ours {
		s.check(s.source.Put(s.ctx, "/raise", ""))
	}
	s.check(s.source.Delete(s.ctx, "", clientv3.WithPrefix()))
	return s.command("key", "export", "--to-etcd", s.etcd.URLs()[0])
}

// contents returns the keys with their values and leases, in the order of their creation.
func (s *sides) contents(client *clientv3.Client) string {
	var text strings.Builder
	for _, version := range s.all(client, clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend)).Kvs {
		fmt.Fprintf(&text, "%q=%q %x\n", version.Key, version.Value, version.Lease)
	}
	return text.String()
}

func TestAnExportKeepsValuesLeasesAndTheOrderOfWaiters(t *testing.T) {
	s := start(t, cluster.Options{})
	s.check(s.target.Put(s.ctx, "\x00\xff", "\xfe"))
	for _, waiter := range []string{"/lock/c", "/lock/a", "/lock/b"} {
		s.check(s.target.Put(s.ctx, waiter, "", clientv3.WithLease(s.grant(s.target, 600))))
	}

	s.expectRefusal(s.command("key", "export", "--to-etcd", s.etcd.URLs()[0]), exitConflict, "--bump-revision")
	cluster.MustRun(t, s.export())
	if ours, theirs := s.contents(s.target), s.contents(s.source); ours != theirs {
		t.Fatalf("etcd has\n%s\ninstead of\n%s", theirs, ours)
	}
}

func TestTheLargestKeyOfEtcdMovesThereAndBack(t *testing.T) {
	s := start(t, cluster.Options{})
	value := strings.Repeat("x", requestBytes-24)
	for {
		if _, err := s.source.Put(s.ctx, "k", value); err == nil || s.ctx.Err() != nil {
			break
		}
		value = value[1:]
	}
	// The header's size depends on the id of the request.
	value = value[1:]
	s.check(s.source.Put(s.ctx, "k", value))

	s.cutOver()
	cluster.MustRun(t, s.export())
	back, err := s.source.Get(s.ctx, "k")
	cluster.Check(t, err)
	if len(back.Kvs) != 1 || string(back.Kvs[0].Value) != value {
		t.Fatal("etcd doesn't have the value")
	}

	s.check(s.target.Put(s.ctx, "k", strings.Repeat("x", requestBytes-10)))
	s.expectRefusal(s.export(), exitUsage, "--max-request-bytes")
}
