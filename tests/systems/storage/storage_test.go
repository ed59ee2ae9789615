// Package storage runs the tests that Kubernetes has for its storage layer on three nodes.
//
// Left out are those that replace private parts of the store to inject errors.
package storage

import (
	"context"
	"fmt"
	"strconv"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"k8s.io/apimachinery/pkg/api/apitesting"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apiserver/pkg/apis/example"
	examplev1 "k8s.io/apiserver/pkg/apis/example/v1"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/etcd3"
	suite "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/utils/clock"

	"quorate/etcd-tests/cluster"
)

// The tests in this list need only a store.
var plainTests = []struct {
	name string
	run  func(context.Context, *testing.T, storage.Interface)
}{
	{"WatchSemantics", suite.RunWatchSemantics},
	{"WatchSemanticInitialEventsExtended", suite.RunWatchSemanticInitialEventsExtended},
	{"WatchListMatchSingle", suite.RunWatchListMatchSingle},
	{"SendInitialEventsBackwardCompatibility", suite.RunSendInitialEventsBackwardCompatibility},
	{"CreateWithTTL", suite.RunTestCreateWithTTL},
	{"CreateWithKeyExist", suite.RunTestCreateWithKeyExist},
	{"Get", suite.RunTestGet},
	{"UnconditionalDelete", suite.RunTestUnconditionalDelete},
	{"ConditionalDelete", suite.RunTestConditionalDelete},
	{"DeleteWithSuggestion", suite.RunTestDeleteWithSuggestion},
	{"DeleteWithSuggestionAndConflict", suite.RunTestDeleteWithSuggestionAndConflict},
	{"DeleteWithConflict", suite.RunTestDeleteWithConflict},
	{"DeleteWithSuggestionOfDeletedObject", suite.RunTestDeleteWithSuggestionOfDeletedObject},
	{"ValidateDeletionWithSuggestion", suite.RunTestValidateDeletionWithSuggestion},
	{"ValidateDeletionWithOnlySuggestionValid", suite.RunTestValidateDeletionWithOnlySuggestionValid},
	{"PreconditionalDeleteWithSuggestion", suite.RunTestPreconditionalDeleteWithSuggestion},
	{"PreconditionalDeleteWithOnlySuggestionPass", suite.RunTestPreconditionalDeleteWithOnlySuggestionPass},
	{"GetListRecursivePrefix", suite.RunTestGetListRecursivePrefix},
	{"GuaranteedUpdateWithTTL", suite.RunTestGuaranteedUpdateWithTTL},
	{"GuaranteedUpdateWithConflict", suite.RunTestGuaranteedUpdateWithConflict},
	{"GuaranteedUpdateWithSuggestionAndConflict", suite.RunTestGuaranteedUpdateWithSuggestionAndConflict},
	{"ListPaging", suite.RunTestListPaging},
	{"NamespaceScopedList", suite.RunTestNamespaceScopedList},
	{"KeySchema", suite.RunTestKeySchema},
	{"Watch", suite.RunTestWatch},
	{"DeleteTriggerWatch", suite.RunTestDeleteTriggerWatch},
	{"WatchFromNonZero", suite.RunTestWatchFromNonZero},
	{"DelayedWatchDelivery", suite.RunTestDelayedWatchDelivery},
	{"WatchContextCancel", suite.RunTestWatchContextCancel},
	{"WatcherTimeout", suite.RunTestWatcherTimeout},
	{"WatchDeleteEventObjectHaveLatestRV", suite.RunTestWatchDeleteEventObjectHaveLatestRV},
	{"WatchInitializationSignal", suite.RunTestWatchInitializationSignal},
	{"ClusterScopedWatch", suite.RunTestClusterScopedWatch},
	{"NamespaceScopedWatch", suite.RunTestNamespaceScopedWatch},
}

// The tests in this list also need the client. Those that compact come last.
var otherTests = []struct {
	name string
	run  func(context.Context, *testing.T, *store)
}{
	{"Create", func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestCreate(ctx, t, s, s.checkExists)
	}},
	{"GetListNonRecursive", func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestGetListNonRecursive(ctx, t, s.increaseRevision, s)
	}},
	{"ConsistentList", func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestConsistentList(ctx, t, s, s.increaseRevision, false, true, false)
	}},
	{"ListContinuation", func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestListContinuation(ctx, t, s, nil)
	}},
	{"ListPaginationRareObject", func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestListPaginationRareObject(ctx, t, s, nil)
	}},
	{"ListContinuationWithFilter", func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestListContinuationWithFilter(ctx, t, s, nil)
	}},
	{"ProgressNotify", func(ctx context.Context, t *testing.T, s *store) {
		suite.RunOptionalTestProgressNotify(ctx, t, s, s.increaseRevision)
	}},
	{"WatchDispatchBookmarkEvents", func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestWatchDispatchBookmarkEvents(ctx, t, s, false)
	}},
	{"List", func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestList(ctx, t, s, s.compact, false, s.lists)
	}},
	{"ListInconsistentContinuation", func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestListInconsistentContinuation(ctx, t, s, s.compact)
	}},
	{"WatchFromZero", func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestWatchFromZero(ctx, t, s, s.compact)
	}},
	{"CompactRevision", func(ctx context.Context, t *testing.T, s *store) {
		suite.RunTestCompactRevision(ctx, t, s, s.increaseRevision, s.compact)
	}},
}

func TestStorage(t *testing.T) {
	c := cluster.Subject(t, cluster.Options{Nodes: 3, ProgressInterval: time.Second})

	// The tests expect each node to know the last write at once, so they use only one.
	node := c.Followers()[0]
	for number, test := range plainTests {
		t.Run(test.name, func(t *testing.T) { test.run(cluster.Context(t), t, newStore(t, c, node)) })
		if number == len(plainTests)/2 {
			c.Restart(c.KillLeader())
		}
	}
	for _, test := range otherTests {
		t.Run(test.name, func(t *testing.T) { test.run(cluster.Context(t), t, newStore(t, c, node)) })
	}
}

// store is Kubernetes' store, with what the tests need beside it.
type store struct {
	storage.Interface
	client *kubernetes.Client
	lists  *suite.KubernetesRecorder
}

// newStore deletes all keys, and returns a store.
func newStore(t *testing.T, c *cluster.Cluster, node *cluster.Node) *store {
	client, err := kubernetes.New(c.Config(node))
	cluster.Check(t, err)
	t.Cleanup(func() { client.Close() })
	_, err = client.KV.Delete(cluster.Context(t), "", clientv3.WithPrefix())
	cluster.Check(t, err)

	lists := suite.NewKubernetesRecorder(client.Kubernetes)
	client.KV = suite.NewKVRecorder(client.KV, lists)
	client.Kubernetes = lists

	scheme := runtime.NewScheme()
	metav1.AddToGroupVersion(scheme, metav1.SchemeGroupVersion)
	cluster.Check(t, example.AddToScheme(scheme))
	cluster.Check(t, examplev1.AddToScheme(scheme))
	codec := apitesting.TestCodec(serializer.NewCodecFactory(scheme), examplev1.SchemeGroupVersion)

	compactor := etcd3.NewCompactor(client.Client, 0, clock.RealClock{}, nil)
	t.Cleanup(compactor.Stop)
	leases := etcd3.NewDefaultLeaseManagerConfig()
	leases.ReuseDurationSeconds = 1
	versioner := storage.APIObjectVersioner{}

	inner, err := etcd3.New(client, compactor, codec,
		func() runtime.Object { return &example.Pod{} },
		func() runtime.Object { return &example.PodList{} },
		"", "/pods/", schema.GroupResource{Resource: "pods"}, suite.NewPrefixTransformer([]byte("test!"), false),
		leases, etcd3.NewDefaultDecoder(codec, versioner), versioner)
	cluster.Check(t, err)
	t.Cleanup(inner.Close)
	return &store{Interface: inner, client: client, lists: lists}
}

func (s *store) checkExists(ctx context.Context, t *testing.T, key string) {
	response, err := s.client.KV.Get(ctx, key)
	cluster.Check(t, err)
	if response.Count != 1 {
		t.Fatalf("%s doesn't exist", key)
	}
}

func (s *store) increaseRevision(ctx context.Context, t *testing.T) int64 {
	response, err := s.client.KV.Put(ctx, "unrelated", "")
	cluster.Check(t, err)
	return response.Header.Revision
}

// compact compacts as an API server does, and waits until the store has noticed it.
func (s *store) compact(ctx context.Context, t *testing.T, version string) {
	revision, err := strconv.ParseInt(version, 10, 64)
	cluster.Check(t, err)

	_, _, _, err = etcd3.Compact(ctx, s.client.Client, 0, revision)
	cluster.Check(t, err)
	cluster.Eventually(t, "the compaction", func() error {
		if s.CompactRevision() != revision {
			return fmt.Errorf("the store knows revision %d", s.CompactRevision())
		}
		return nil
	})
}
