// This file has the migrations that run under writes, or are interrupted.

package migration

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/etcd-tests/cluster"
)

// changeRandomly makes one change of any kind in etcd.
func (s *sides) changeRandomly(random *rand.Rand) (err error) {
	key := fmt.Sprint("/key/", random.IntN(300))
	switch random.IntN(6) {
	case 0:
		_, err = s.source.Delete(s.ctx, key, clientv3.WithPrefix())
	case 1:
		_, err = s.source.Txn(s.ctx).
			Then(clientv3.OpPut(key+"z", ""), clientv3.OpDelete(key), clientv3.OpPut("\x00\xff", key)).Commit()
	case 2:
		lease, err := s.source.Grant(s.ctx, 600)
		if err == nil {
			_, err = s.source.Put(s.ctx, key, "leased", clientv3.WithLease(lease.ID))
		}
		if err == nil && random.IntN(2) == 0 {
			_, err = s.source.Revoke(s.ctx, lease.ID)
		}
		return err
	default:
		_, err = s.source.Put(s.ctx, key, fmt.Sprint(random.Int()))
	}
	return err
}

// keepWriting changes etcd's keys until the returned function is called.
func (s *sides) keepWriting() (stop func()) {
	var isStopped atomic.Bool
	var writer sync.WaitGroup
	var failure error
	writer.Go(func() {
		random := rand.New(rand.NewPCG(1, 2))
		for failure == nil && !isStopped.Load() {
			failure = s.changeRandomly(random)
		}
	})

	return func() {
		isStopped.Store(true)
		writer.Wait()
		cluster.Check(s.t, failure)
	}
}

// waitForRevisions waits until the copy is this many revisions further.
func (s *sides) waitForRevisions(count int64) {
	revision := func() int64 { return s.all(s.target, clientv3.WithCountOnly()).Header.Revision }
	wanted := revision() + count
	cluster.Eventually(s.t, "more revisions in the copy", func() error {
		if revision() < wanted {
			return errors.New("it is behind")
		}
		return nil
	})
}

func TestFollowingUnderWritesKeepsEveryRevision(t *testing.T) {
	s := start(t, cluster.Options{})
	s.fill("/key/", 300)
	stopWriting := s.keepWriting()
	follower := s.follow()
	first := s.all(s.target).Header.Revision
	s.waitForRevisions(50)

	s.quorate.Nodes[0].Kill()
	s.quorate.Restart(s.quorate.Nodes[0])
	s.target = s.quorate.Client()
	s.waitForRevisions(50)
	stopWriting()
	s.waitForCopy(follower)

	s.etcd.Nodes[0].Kill()
	s.etcd.Restart(s.etcd.Nodes[0])
	s.source = s.etcd.Client()
	s.fill("/later/", 10)
	s.waitForCopy(follower)
	follower.Stop()
	s.cutOver()

	// A client that has read etcd before the migration can go on from its revision.
	last := s.all(s.source).Header.Revision
	theirs := s.history(s.source, first+1, last)
	if ours := s.history(s.target, first+1, last); ours != theirs {
		t.Fatalf("the events of Quorate:\n%s\nthose of etcd:\n%s", ours, theirs)
	}
}

// history returns the events of a range of revisions as text.
func (s *sides) history(client *clientv3.Client, first, last int64) string {
	var text strings.Builder
	for response := range client.Watch(s.ctx, "", clientv3.WithPrefix(), clientv3.WithRev(first), clientv3.WithPrevKV()) {
		cluster.Check(s.t, response.Err())
		for _, event := range response.Events {
			fmt.Fprintln(&text, event)
			first = event.Kv.ModRevision
		}
		if first >= last {
			break
		}
	}
	return text.String()
}

func TestACutoverIsRefusedWhileClientsWrite(t *testing.T) {
	s := start(t, cluster.Options{})
	s.fill("/key/", 300)
	stopWriting := s.keepWriting()

	// A busy machine can stall the writer for a whole cutover, so that one waits longer.
	cutover := s.command("migrate", "--from-etcd", s.etcd.URLs()[0], "--cutover", "--settle", "3s")
	s.expectRefusal(cutover, exitConflict, "clients still write")
	stopWriting()
	s.cutOver()
}

func TestAKilledCopyIsRepeated(t *testing.T) {
	s := start(t, cluster.Options{})
	s.fill("/key/", 10_000)

	// On a fast machine the copy may be complete before the signal, which must work, too.
	follower := cluster.Start(t, s.migrate("--copy", "--follow"))
	cluster.Eventually(t, "the first keys", func() error {
		if s.all(s.target, clientv3.WithCountOnly()).Count == 0 {
			return errors.New("there are none")
		}
		return nil
	})
	follower.Kill()
	t.Logf("killed after %d keys", s.all(s.target, clientv3.WithCountOnly()).Count)
	s.mustMigrate("--copy")
	cluster.Check(t, s.difference())

	// This revision has more changes than one step of the migration.
	s.check(s.source.Delete(s.ctx, "/key/", clientv3.WithRange("/key/5")))
	follower = cluster.Start(t, s.migrate("--copy", "--follow"))
	cluster.Eventually(t, "the first deletions", func() error {
		if s.all(s.target, clientv3.WithCountOnly()).Count == 10_000 {
			return errors.New("there are none")
		}
		return nil
	})
	follower.Kill()
	t.Logf("killed with %d keys left", s.all(s.target, clientv3.WithCountOnly()).Count)
	s.cutOver()
}

func TestACopyBeginsAgainIfTheSourceHasCompactedItsRevision(t *testing.T) {
	s := start(t, cluster.Options{})
	s.fill("/key/", 20)
	s.mustMigrate("--copy")

	s.check(s.source.Delete(s.ctx, "/key/1", clientv3.WithPrefix()))
	s.compactSource()
	s.expectRefusal(s.migrate("--verify"), exitConflict, "compacted")
	s.cutOver()
}

func TestFollowingGoesOnIfTheSourceCompactsWhatItHasNotSent(t *testing.T) {
	s := start(t, cluster.Options{})
	follower := s.follow()
	s.fill("/key/", 20)
	s.waitForCopy(follower)

	// The large values fill the connection, and the small ones etcd's queue for the watch.
	follower.Signal(syscall.SIGSTOP)
	for range 10 {
		s.check(s.source.Put(s.ctx, "/large", strings.Repeat("x", 1<<20)))
	}
	s.check(s.source.Delete(s.ctx, "/large"))
	for number := range 400 {
		s.check(s.source.Put(s.ctx, "/small", fmt.Sprint(number)))
	}
	s.compactSource()

	follower.Signal(syscall.SIGCONT)
	s.waitForCopy(follower)
}

func TestAnAbortedCopyLeavesNothing(t *testing.T) {
	s := start(t, cluster.Options{})
	s.fill("/key/", 20, clientv3.WithLease(s.grant(s.source, 600)))
	s.expectRefusal(s.migrate("--verify"), exitConflict, "nothing has been copied")
	s.mustMigrate("--copy")
	if _, err := s.target.Put(s.ctx, "/early", ""); err == nil {
		t.Fatal("a client has written to the copy")
	}

	s.mustMigrate("--abort")
	leases, err := s.target.Leases(s.ctx)
	cluster.Check(t, err)
	if left := s.all(s.target); left.Count > 0 || left.Header.Revision > 1 || len(leases.Leases) > 0 {
		t.Fatalf("left are %v and %v", left, leases)
	}

	s.cutOver()
	s.expectRefusal(s.migrate("--abort"), exitConflict, "no migration is under way")
	cluster.Check(t, s.difference())
}

func TestLeasesKeepTheirIdsKeysAndRemainingTime(t *testing.T) {
	s := start(t, cluster.Options{})
	long := s.grant(s.source, 6000)
	unused := s.grant(s.source, 3000)
	s.fill("/long/", 3, clientv3.WithLease(long))
	s.cutOver()

	for id, keys := range map[clientv3.LeaseID]int{long: 3, unused: 0} {
		theirs, err := s.source.TimeToLive(s.ctx, id)
		cluster.Check(t, err)
		ours, err := s.target.TimeToLive(s.ctx, id, clientv3.WithAttachedKeys())
		cluster.Check(t, err)
		if ours.GrantedTTL != theirs.GrantedTTL || ours.TTL < theirs.TTL/2 || len(ours.Keys) != keys {
			t.Fatalf("the lease is %+v instead of %+v", ours, theirs)
		}
	}

	s.check(s.source.Revoke(s.ctx, long))
	s.check(s.target.Revoke(s.ctx, long))
	cluster.Check(t, s.difference())
}
