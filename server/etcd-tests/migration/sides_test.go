// Package migration runs `quorate migrate --from-etcd` and `quorate key export` against a genuine
// etcd. Both sides are compared through etcd's client, and not by the command's own comparison.
//
// Not here: a migration under Kubernetes (tests/systems).
package migration

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"quorate/etcd-tests/cluster"
)

// The exit codes of Quorate's commands.
const (
	exitUsage       = 2
	exitUnreachable = 3
	exitConflict    = 4
	exitDenied      = 5
)

// sides are an etcd and one node of Quorate, each with a client.
type sides struct {
	t              *testing.T
	ctx            context.Context
	etcd, quorate  *cluster.Cluster
	source, target *clientv3.Client
}

func start(t *testing.T, etcd cluster.Options) *sides {
	t.Parallel()
	etcd.Nodes = 1

	s := &sides{t: t, ctx: cluster.Context(t)}
	s.etcd = cluster.Etcd(t, etcd)
	s.quorate = cluster.Quorate(t, cluster.Options{Nodes: 1})
	s.source = s.etcd.Client()
	s.target = s.quorate.Client()
	return s
}

// check ends the test if a call has failed.
func (s *sides) check(_ any, err error) {
	s.t.Helper()
	cluster.Check(s.t, err)
}

func (s *sides) command(args ...string) *exec.Cmd {
	return s.quorate.Command(s.quorate.Nodes[0], args...)
}

func (s *sides) migrate(flags ...string) *exec.Cmd {
	return s.command(append([]string{"migrate", "--from-etcd", s.etcd.URLs()[0], "--settle", "1ms"}, flags...)...)
}

func (s *sides) mustMigrate(flags ...string) {
	s.t.Helper()
	cluster.MustRun(s.t, s.migrate(flags...))
}

// follow starts `--copy --follow`, and waits until it has copied.
func (s *sides) follow() *cluster.Process {
	process := cluster.Start(s.t, s.migrate("--copy", "--follow"))
	process.WaitFor(s.t, "following")
	return process
}

func (s *sides) expectRefusal(command *exec.Cmd, exit int, text string) {
	s.t.Helper()
	_, err := cluster.Run(command)
	if command.ProcessState.ExitCode() != exit || !strings.Contains(fmt.Sprint(err), text) {
		s.t.Fatalf("expected exit code %d and %q, but got: %v", exit, text, err)
	}
}

// fill writes keys with a prefix to etcd, 100 in each revision.
func (s *sides) fill(prefix string, count int, options ...clientv3.OpOption) {
	for first := 0; first < count; first += 100 {
		var puts []clientv3.Op
		for number := first; number < min(first+100, count); number++ {
			puts = append(puts, clientv3.OpPut(fmt.Sprint(prefix, number), fmt.Sprint(number), options...))
		}
		s.check(s.source.Txn(s.ctx).Then(puts...).Commit())
	}
}

func (s *sides) grant(client *clientv3.Client, ttl int64) clientv3.LeaseID {
	lease, err := client.Grant(s.ctx, ttl)
	cluster.Check(s.t, err)
	return lease.ID
}

// compactSource drops etcd's history, including the revision that it has now.
func (s *sides) compactSource() {
	s.check(s.source.Put(s.ctx, "/compacted", "1"))
	last, err := s.source.Put(s.ctx, "/compacted", "2")
	cluster.Check(s.t, err)
	s.check(s.source.Compact(s.ctx, last.Header.Revision))
}

func (s *sides) all(client *clientv3.Client, options ...clientv3.OpOption) *clientv3.GetResponse {
	s.t.Helper()
	response, err := client.Get(s.ctx, "", append(options, clientv3.WithPrefix())...)
	cluster.Check(s.t, err)
	return response
}

// difference compares the revision and all keys, with their revisions, versions and leases.
func (s *sides) difference() error {
	theirs := s.all(s.source)
	ours := s.all(s.target)
	if theirs.Header.Revision != ours.Header.Revision || theirs.Count != ours.Count {
		return fmt.Errorf("etcd has %d keys at revision %d, and Quorate %d at %d",
			theirs.Count, theirs.Header.Revision, ours.Count, ours.Header.Revision)
	}

	for at, version := range theirs.Kvs {
		if !proto.Equal(version, ours.Kvs[at]) {
			return fmt.Errorf("the key %q differs", version.Key)
		}
	}
	return nil
}

// waitForCopy waits until a process that follows has made both sides equal.
func (s *sides) waitForCopy(follower *cluster.Process) {
	s.t.Helper()
	cluster.Eventually(s.t, "an equal copy", func() error {
		if !follower.IsRunning() {
			s.t.Fatal("--follow has exited")
		}
		return s.difference()
	})
}

// cutOver finishes the migration, and checks that Quorate continues where etcd has stopped.
func (s *sides) cutOver(flags ...string) {
	s.t.Helper()
	s.mustMigrate(append(flags, "--cutover")...)
	cluster.Check(s.t, s.difference())

	s.check(s.source.Put(s.ctx, "/next", "1"))
	s.check(s.target.Put(s.ctx, "/next", "1"))
	cluster.Check(s.t, s.difference())
}
