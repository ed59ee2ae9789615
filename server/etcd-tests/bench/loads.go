package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/etcd-tests/cluster"
)

const objectsPrefix = "/registry/pods/"

var object = strings.Repeat("0123456789abcdef", 128)

// system is a cluster that has the objects.
type system struct {
	*cluster.Cluster
	t      cluster.T
	client *clientv3.Client
}

func newSystem(t cluster.T, c *cluster.Cluster) *system {
	s := &system{Cluster: c, t: t, client: c.Client()}
	s.inParallel(64, func(ctx context.Context, worker int) error {
		for number := worker; number < *objects; number += 64 {
			if _, err := s.client.Put(ctx, objectKey(number), object); err != nil {
				return err
			}
		}
		return nil
	})
	return s
}

func objectKey(number int) string {
	return fmt.Sprintf("%sdefault/pod-%08d", objectsPrefix, number)
}

// inParallel runs workers until all have returned.
func (s *system) inParallel(workers int, work func(context.Context, int) error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*cluster.Deadline)
	defer cancel()

	failures := make([]error, workers)
	var group sync.WaitGroup
	for worker := range workers {
		group.Go(func() { failures[worker] = work(ctx, worker) })
	}
	group.Wait()
	cluster.Check(s.t, errors.Join(failures...))
}

// repeat repeats a call in each worker for the duration, and returns the number of calls.
func (s *system) repeat(workers int, call func(context.Context, int) error) int64 {
	var calls atomic.Int64
	end := time.Now().Add(*duration)
	s.inParallel(workers, func(ctx context.Context, worker int) error {
		for time.Now().Before(end) {
			if err := call(ctx, worker); err != nil {
				return err
			}
			calls.Add(1)
		}
		return nil
	})
	return calls.Load()
}

// rate is like repeat, but returns calls per second.
func (s *system) rate(workers int, call func(context.Context, int) error) float64 {
	start := time.Now()
	return float64(s.repeat(workers, call)) / time.Since(start).Seconds()
}

// watchedRate is like rate for calls that write one key below a prefix. Its time includes the
// delivery of all events to all watches.
func (s *system) watchedRate(
	prefix string, watches, workers int, call func(context.Context, int) error, options ...clientv3.OpOption,
) float64 {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()

	var events atomic.Int64
	for range watches {
		watch := s.client.Watch(ctx, prefix, append(options, clientv3.WithPrefix(), clientv3.WithCreatedNotify())...)
		<-watch
		go func() {
			for response := range watch {
				events.Add(int64(len(response.Events)))
			}
		}()
	}

	start := time.Now()
	calls := s.repeat(workers, call)
	for events.Load() < calls*int64(watches) {
		if time.Since(start) > *duration+cluster.Deadline {
			s.t.Fatalf("only %d of %d events have arrived", events.Load(), calls*int64(watches))
		}
		time.Sleep(time.Millisecond)
	}
	return float64(calls) / time.Since(start).Seconds()
}

func (s *system) put(workers int) float64 {
	return s.rate(workers, func(ctx context.Context, worker int) error {
		_, err := s.client.Put(ctx, fmt.Sprint("/put/", worker), object[:100])
		return err
	})
}

func (s *system) read() float64 {
	return s.rate(64, func(ctx context.Context, worker int) error {
		_, err := s.client.Get(ctx, objectKey(worker))
		return err
	})
}

func (s *system) update() float64 {
	var revisions [64]int64
	return s.watchedRate("/update/", 3, len(revisions), func(ctx context.Context, worker int) error {
		key := fmt.Sprint("/update/", worker)
		unchanged := clientv3.Compare(clientv3.ModRevision(key), "=", revisions[worker])
		response, err := s.client.Txn(ctx).If(unchanged).Then(clientv3.OpPut(key, object)).Else(clientv3.OpGet(key)).Commit()
		if err == nil {
			revisions[worker] = response.Header.Revision
		}
		return err
	}, clientv3.WithPrevKV())
}

func (s *system) fanOut(writers int) float64 {
	const watches = 300
	return watches * s.watchedRate("/watched", watches, writers, func(ctx context.Context, _ int) error {
		_, err := s.client.Put(ctx, "/watched", object[:100])
		return err
	})
}

func (s *system) listPages() float64 {
	return float64(*objects) * s.rate(1, func(ctx context.Context, _ int) error {
		return listInPages(ctx, s.client)
	})
}

func listInPages(ctx context.Context, client *clientv3.Client) error {
	end := clientv3.WithRange(clientv3.GetPrefixRangeEnd(objectsPrefix))
	var revision int64
	for start := objectsPrefix; ; {
		page, err := client.Get(ctx, start, end, clientv3.WithLimit(500), clientv3.WithRev(revision))
		if err != nil || !page.More {
			return err
		}
		if revision == 0 {
			revision = page.Header.Revision
		}
		start = string(page.Kvs[len(page.Kvs)-1].Key) + "\x00"
	}
}

func (s *system) listWhole() float64 {
	return float64(*objects) * s.rate(1, func(ctx context.Context, _ int) error {
		_, err := s.client.Get(ctx, objectsPrefix, clientv3.WithPrefix())
		return err
	})
}

func (s *system) count() float64 {
	return s.rate(1, func(ctx context.Context, _ int) error {
		_, err := s.client.Get(ctx, objectsPrefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
		return err
	})
}

// megabytes returns a figure from Linux's status of the first node.
func (s *system) megabytes(name string) float64 {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.Nodes[0].Pid()))
	cluster.Check(s.t, err)

	var kibibytes float64
	_, rest, _ := strings.Cut(string(status), name+":")
	_, err = fmt.Sscan(rest, &kibibytes)
	cluster.Check(s.t, err)
	return kibibytes * 1024 / 1e6
}

// memory is measured after the node has read all objects, because etcd maps them only then, and
// after a rest in which both systems return what they no longer need.
func (s *system) memory() float64 {
	s.inParallel(1, func(ctx context.Context, _ int) error {
		return listInPages(ctx, s.Client(s.Nodes[0]))
	})
	time.Sleep(10 * time.Second)
	return s.megabytes("VmRSS")
}

func (s *system) peakMemory() float64 {
	// This resets the peak, which is otherwise that of writing the objects.
	cluster.Check(s.t, os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", s.Nodes[0].Pid()), []byte("5"), 0))

	first := s.Nodes[0]
	clients := []*clientv3.Client{s.Client(first), s.Client(first), s.Client(first)}
	s.repeat(len(clients), func(ctx context.Context, worker int) error {
		_, err := clients[worker].Get(ctx, objectsPrefix, clientv3.WithPrefix())
		return err
	})
	return s.megabytes("VmHWM")
}

// gap writes through a follower. A write is given up after 100 ms, because etcd loses those that it
// has forwarded to the killed leader.
func (s *system) gap() float64 {
	leader := s.Leader()
	client := s.Client(s.Followers()[0])

	var longest time.Duration
	last := time.Now()
	for written := 0; written < 200; {
		ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
		_, err := client.Put(ctx, "/gap", "")
		cancel()
		if time.Since(last) > cluster.Deadline {
			s.t.Fatalf("writes don't continue: %v", err)
		}
		if err != nil {
			continue
		}

		longest = max(longest, time.Since(last))
		last = time.Now()
		if written++; written == 100 {
			leader.Kill()
		}
	}
	return longest.Seconds() * 1000
}
