// Package client runs etcd's Go client and its package `concurrency` on three nodes, some of which
// are killed. Single answers are compared in the package differential.
package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc/health/grpc_health_v1"

	"quorate/etcd-tests/cluster"
)

// The tests share a cluster, and each leaves all nodes running.
func TestGoClient(t *testing.T) {
	c := cluster.Subject(t, cluster.Options{Nodes: 3, ProgressInterval: 200 * time.Millisecond})
	for _, test := range []struct {
		name string
		run  func(*testing.T, context.Context, *cluster.Cluster)
	}{
		{"members can be discovered and are healthy", discoverMembers},
		{"mutexes and the lock service exclude each other", excludeEachOther},
		{"candidates are elected in order", electInOrder},
		{"software transactions lose no update", loseNoUpdate},
		{"a lease expires unless it is kept alive", expireLease},
		{"a watch gets progress and fragments", getProgressAndFragments},
		{"a lease and a watch survive the leader", surviveLeader},
		{"no write fails during a rolling restart", restartWithoutFailures},
		{"a node without a majority ends calls that require a leader", requireLeader},
	} {
		if !t.Run(test.name, func(t *testing.T) { test.run(t, cluster.Context(t), c) }) {
			return
		}
	}
	c.CheckDigests()
}

// must returns a value, and panics if there is an error.
func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func newSession(t *testing.T, client *clientv3.Client) *concurrency.Session {
	session := must(concurrency.NewSession(client))
	t.Cleanup(func() { session.Close() })
	return session
}

func discoverMembers(t *testing.T, ctx context.Context, c *cluster.Cluster) {
	client := c.Client(c.Nodes[0])
	cluster.Eventually(t, "the URLs of all members", func() error {
		if err := client.Sync(ctx); err != nil || len(client.Endpoints()) != 3 {
			return fmt.Errorf("%v, %v", client.Endpoints(), err)
		}
		return nil
	})
	for _, url := range client.Endpoints() {
		if version := must(client.Status(ctx, url)).Version; !strings.HasPrefix(version, "3.7.") {
			t.Errorf("%s has version %s", url, version)
		}
	}

	health := grpc_health_v1.NewHealthClient(client.ActiveConnection())
	status := must(health.Check(ctx, &grpc_health_v1.HealthCheckRequest{})).Status
	if status != grpc_health_v1.HealthCheckResponse_SERVING {
		t.Errorf("the health service answers %v", status)
	}

	for _, page := range [][2]string{
		{"/health", `"health":"true"`}, {"/livez", "ok"}, {"/readyz", "ok"}, {"/version", `"etcdserver":"3.7.`},
	} {
		cluster.Eventually(t, page[0], func() error {
			response := must(http.Get(c.URLs()[0] + page[0]))
			defer response.Body.Close()
			if body := string(must(io.ReadAll(response.Body))); !strings.Contains(body, page[1]) {
				return errors.New(body)
			}
			return nil
		})
	}
}

func excludeEachOther(t *testing.T, ctx context.Context, c *cluster.Cluster) {
	const rounds = 5
	increment := func(client *clientv3.Client) {
		count := must(strconv.Atoi(string(must(client.Get(ctx, "count")).Kvs[0].Value)))
		must(client.Put(ctx, "count", strconv.Itoa(count+1)))
	}
	must(c.Client().Put(ctx, "count", "0"))

	var workers sync.WaitGroup
	for _, node := range c.Nodes {
		client := c.Client(node)
		mutex := concurrency.NewMutex(newSession(t, client), "mutex")
		workers.Go(func() {
			for range rounds {
				must(0, mutex.Lock(ctx))
				increment(client)
				must(0, mutex.Unlock(ctx))
			}
		})

		service := v3lockpb.NewLockClient(client.ActiveConnection())
		request := &v3lockpb.LockRequest{Name: []byte("mutex"), Lease: int64(newSession(t, client).Lease())}
		workers.Go(func() {
			for range rounds {
				key := must(service.Lock(ctx, request)).Key
				increment(client)
				must(service.Unlock(ctx, &v3lockpb.UnlockRequest{Key: key}))
			}
		})
	}
	workers.Wait()

	if count := string(must(c.Client().Get(ctx, "count")).Kvs[0].Value); count != strconv.Itoa(6*rounds) {
		t.Errorf("%d increments have given %s", 6*rounds, count)
	}
}

func electInOrder(t *testing.T, ctx context.Context, c *cluster.Cluster) {
	client := c.Client()
	first := concurrency.NewElection(newSession(t, client), "election")
	cluster.Check(t, first.Campaign(ctx, "first"))

	service := v3electionpb.NewElectionClient(client.ActiveConnection())
	observer := must(service.Observe(ctx, &v3electionpb.LeaderRequest{Name: []byte("election")}))
	expect := func(value string) {
		t.Helper()
		if observed := string(must(observer.Recv()).Kv.Value); observed != value {
			t.Fatalf("the leader is %q instead of %q", observed, value)
		}
	}
	expect("first")

	elected := make(chan error, 1)
	lease := int64(newSession(t, client).Lease())
	go func() {
		request := &v3electionpb.CampaignRequest{Name: []byte("election"), Lease: lease, Value: []byte("second")}
		_, err := service.Campaign(ctx, request)
		elected <- err
	}()

	cluster.Check(t, first.Proclaim(ctx, "still first"))
	expect("still first")
	cluster.Check(t, first.Resign(ctx))
	expect("second")
	cluster.Check(t, <-elected)
}

func loseNoUpdate(t *testing.T, ctx context.Context, c *cluster.Cluster) {
	var workers sync.WaitGroup
	for _, node := range c.Nodes {
		client := c.Client(node)
		workers.Go(func() {
			for range 10 {
				must(concurrency.NewSTM(client, func(stm concurrency.STM) error {
					stm.Put("tally", stm.Get("tally")+"x")
					return nil
				}))
			}
		})
	}
	workers.Wait()

	if tally := must(c.Client().Get(ctx, "tally")).Kvs[0].Value; len(tally) != 30 {
		t.Errorf("30 updates have given %d", len(tally))
	}
}

func expireLease(t *testing.T, ctx context.Context, c *cluster.Cluster) {
	client := c.Client()
	session := must(concurrency.NewSession(client, concurrency.WithTTL(8)))
	defer session.Close()
	must(client.Put(ctx, "lease/kept", "", clientv3.WithLease(session.Lease())))

	abandoned := must(client.Grant(ctx, 10)).ID
	revision := must(client.Put(ctx, "lease/abandoned", "", clientv3.WithLease(abandoned))).Header.Revision

	response := <-client.Watch(ctx, "lease/", clientv3.WithPrefix(), clientv3.WithRev(revision+1))
	if len(response.Events) != 1 || string(response.Events[0].Kv.Key) != "lease/abandoned" {
		t.Fatalf("the first change is %v, %v", response.Events, response.Err())
	}
	if ttl := must(client.TimeToLive(ctx, abandoned)).TTL; ttl != -1 {
		t.Errorf("an expired lease has the TTL %d", ttl)
	}
	if _, err := client.KeepAliveOnce(ctx, abandoned); !errors.Is(err, rpctypes.ErrLeaseNotFound) {
		t.Errorf("renewing an expired lease gives %v", err)
	}
}

func getProgressAndFragments(t *testing.T, ctx context.Context, c *cluster.Cluster) {
	client := c.Client()
	for number := range 4 {
		must(client.Put(ctx, fmt.Sprint("large/", number), strings.Repeat("x", 900_000)))
	}
	revision := must(client.Delete(ctx, "large/", clientv3.WithPrefix())).Header.Revision

	// This client can't receive all four events in one message.
	config := c.Config()
	config.MaxCallRecvMsgSize = 2_200_000
	small := must(clientv3.New(config))
	defer small.Close()
	watch := small.Watch(ctx, "large/", clientv3.WithPrefix(), clientv3.WithRev(revision),
		clientv3.WithPrevKV(), clientv3.WithFragment(), clientv3.WithProgressNotify())
	if response := <-watch; len(response.Events) != 4 {
		t.Fatalf("%d events, %v", len(response.Events), response.Err())
	}

	revision = must(client.Put(ctx, "elsewhere", "")).Header.Revision
	for response := range watch {
		if response.IsProgressNotify() && response.Header.Revision >= revision {
			return
		}
	}
	t.Error("the watch has ended without progress")
}

// Unlike etcd, Quorate fails no write through a surviving node.
func surviveLeader(t *testing.T, ctx context.Context, c *cluster.Cluster) {
	client := c.Client(c.Followers()...)
	session := newSession(t, client)
	start := must(client.Put(ctx, "held", "", clientv3.WithLease(session.Lease()))).Header.Revision
	watch := c.Client(c.Leader(), c.Followers()[0]).Watch(ctx, "written", clientv3.WithRev(start))

	var written atomic.Int64
	var stop atomic.Bool
	var writers sync.WaitGroup
	for range 4 {
		writers.Go(func() {
			for !stop.Load() {
				if _, err := client.Put(ctx, "written", ""); err != nil {
					t.Errorf("a write has failed: %v", err)
					return
				}
				written.Add(1)
			}
		})
	}
	writeMore := func() {
		goal := written.Load() + 50
		cluster.Eventually(t, "more writes", func() error {
			if written.Load() < goal && !t.Failed() {
				return errors.New("too few")
			}
			return nil
		})
	}

	writeMore()
	killed := c.KillLeader()
	writeMore()
	stop.Store(true)
	writers.Wait()
	c.Restart(killed)

	if version := must(client.Get(ctx, "written")).Kvs[0].Version; version != written.Load() {
		t.Fatalf("%d writes have given version %d", written.Load(), version)
	}
	for seen := int64(0); seen < written.Load(); {
		response := <-watch
		if len(response.Events) == 0 {
			t.Fatalf("the watch has ended: %v", response.Err())
		}
		for _, event := range response.Events {
			if seen++; event.Kv.Version != seen {
				t.Fatalf("event %d has version %d", seen, event.Kv.Version)
			}
		}
	}
	must(client.KeepAliveOnce(ctx, session.Lease()))
}

func requireLeader(t *testing.T, ctx context.Context, c *cluster.Cluster) {
	client := c.Client(c.Nodes[0])
	strict := clientv3.WithRequireLeader(ctx)
	watch := client.Watch(strict, "alone", clientv3.WithCreatedNotify())
	<-watch

	c.Nodes[1].Kill()
	c.Nodes[2].Kill()
	if response := <-watch; !errors.Is(response.Err(), rpctypes.ErrNoLeader) {
		t.Errorf("the watch has ended with %v", response.Err())
	}
	if _, err := client.Put(strict, "alone", ""); !errors.Is(err, rpctypes.ErrNoLeader) {
		t.Errorf("the write has ended with %v", err)
	}

	c.Restart(c.Nodes[1], c.Nodes[2])
}
