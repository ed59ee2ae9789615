// This file stops one node after the other with SIGTERM, under writes.

package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/etcd-tests/cluster"
)

// restartWithoutFailures checks that a node answers its open writes before it exits. The client
// repeats no write whose answer is lost.
func restartWithoutFailures(t *testing.T, ctx context.Context, c *cluster.Cluster) {
	const writers = 16
	var written atomic.Int64
	var isStopped atomic.Bool
	var running sync.WaitGroup
	failures := make([]error, writers)

	client := c.Client()
	for writer := range writers {
		running.Go(func() {
			for number := 0; failures[writer] == nil && !isStopped.Load(); number++ {
				_, failures[writer] = client.Put(ctx, fmt.Sprint("/restart/", writer), fmt.Sprint(number))
				written.Add(1)
			}
			isStopped.Store(true)
		})
	}
	waitForWrites := func() {
		wanted := written.Load() + 10*writers
		cluster.Eventually(t, "more writes", func() error {
			if written.Load() < wanted && !isStopped.Load() {
				return errors.New("there are too few")
			}
			return nil
		})
	}

	for _, node := range append([]*cluster.Node{c.Leader()}, c.Followers()...) {
		waitForWrites()
		node.Stop()
		waitForWrites()
		c.Restart(node)
	}
	isStopped.Store(true)
	running.Wait()
	cluster.Check(t, errors.Join(failures...))

	var applied int64
	for _, key := range must(client.Get(ctx, "/restart/", clientv3.WithPrefix())).Kvs {
		applied += key.Version
	}
	if applied != written.Load() {
		t.Fatalf("%d writes were applied instead of %d", applied, written.Load())
	}
}
