package systems

import (
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/etcd-tests/cluster"
)

func expectEqual(t *testing.T, what, expected, actual string) {
	t.Helper()
	if expected != actual {
		t.Fatalf("%s: %q instead of %q", what, actual, expected)
	}
}

func TestKubernetesWithTLS(t *testing.T) {
	c := cluster.Subject(t, cluster.Options{Nodes: 3, TLS: true})
	if c.Certificates != "" {
		c.NewClientCertificate("apiserver")
	}
	k := newControlPlane(t, c)
	k.scale(3)

	// The API server doesn't cache config maps, so this watch is one of the store.
	k.kubectl("create configmap before")
	watch := cluster.Start(t, k.command("kubectl", "get configmaps --watch -o name"))
	watch.WaitFor(t, "configmap/before")

	t.Log("the leader is killed")
	killed := c.KillLeader()
	k.scale(6)
	k.kubectl("create configmap after")
	watch.WaitFor(t, "configmap/after")
	c.Restart(killed)

	t.Log("one node after the other is restarted")
	for number, node := range c.Nodes {
		node.Stop()
		k.scale(7 + number)
		c.Restart(node)
	}

	t.Log("a namespace is deleted with its contents")
	k.kubectl("create namespace old")
	k.kubectl("create configmap old --namespace old")
	k.kubectl("delete namespace old")

	t.Log("a backup is restored")
	backup := filepath.Join(t.TempDir(), "backup.qs")
	pods := k.pods("uid")
	cluster.MustRun(t, c.Command(c.Leader(), "snapshot", "save", backup))
	k.scale(11)
	k.stop()
	c.Restore(backup)
	k.start(c)
	expectEqual(t, "pods after the restore", pods, k.pods("uid"))
	k.scale(12)

	k.stop()
	c.CheckDigests()
}

// These are the steps of docs/etcd.md.
func TestKubernetesMovesFromEtcdAndBack(t *testing.T) {
	etcd := cluster.Etcd(t, cluster.Options{Nodes: 1})
	k := newControlPlane(t, etcd)
	k.scale(3)

	c := cluster.Quorate(t, cluster.Options{Nodes: 3})
	migrate := func(step string) *exec.Cmd {
		return c.Command(c.Leader(), "migrate", "--from-etcd", etcd.Nodes[0].Address, step)
	}
	cluster.MustRun(t, migrate("--copy"))
	k.scale(5)
	pods := k.pods("uid")
	versions := k.pods("resourceVersion")
	k.stop()
	cluster.MustRun(t, migrate("--cutover"))
	etcd.Nodes[0].Kill()

	k.start(c)
	expectEqual(t, "pods on Quorate", pods, k.pods("uid"))
	expectEqual(t, "their versions", versions, k.pods("resourceVersion"))
	killed := c.KillLeader()
	k.scale(7)
	c.Restart(killed)
	pods = k.pods("uid")
	k.stop()

	response, err := c.Client().Get(cluster.Context(t), "any")
	cluster.Check(t, err)
	etcd = emptyEtcdAbove(t, response.Header.Revision)
	cluster.MustRun(t, c.Command(c.Leader(), "key", "export", "--to-etcd", etcd.Nodes[0].Address))
	k.start(etcd)
	expectEqual(t, "pods on etcd again", pods, k.pods("uid"))
	k.scale(8)
}

// emptyEtcdAbove starts an etcd without keys whose revision is higher than this one.
func emptyEtcdAbove(t *testing.T, revision int64) *cluster.Cluster {
	empty := cluster.Etcd(t, cluster.Options{Nodes: 1})
	file := filepath.Join(t.TempDir(), "empty.db")
	etcdctl := cluster.Program(t, "ETCDCTL")
	cluster.MustRun(t, exec.Command(etcdctl, "--endpoints", empty.URLs()[0], "snapshot", "save", file))
	empty.Nodes[0].Kill()

	data := filepath.Join(t.TempDir(), "data")
	cluster.MustRun(t, exec.Command(cluster.Program(t, "ETCDUTL"), "snapshot", "restore", file,
		"--data-dir", data, "--bump-revision", fmt.Sprint(revision+1), "--mark-compacted"))
	return cluster.Etcd(t, cluster.Options{Nodes: 1, Data: data})
}

func TestKubernetesAndZooKeeperWithAFullKeySpace(t *testing.T) {
	c := cluster.Quorate(t, cluster.Options{Nodes: 3, Settings: []string{"etcd.quota_bytes=16MiB"}})
	k := newControlPlane(t, c)
	k.scale(3)

	// The controller manager and the scheduler would exit when they can't renew their leases, and
	// there is no kubelet to restart them. The API server keeps running.
	k.stopControllers()

	// Large values fill most of the space, and small ones the rest.
	ctx := cluster.Context(t)
	client := c.Client(c.Followers()...)
	for _, size := range []int{500_000, 20_000} {
		for number := 0; ; number++ {
			_, err := client.Put(ctx, fmt.Sprint("/filler/", size, "/", number), strings.Repeat("x", size))
			if errors.Is(err, rpctypes.ErrNoSpace) {
				break
			}
			cluster.Check(t, err)
		}
	}
	_, err := cluster.Run(k.command("kubectl", "create configmap refused --from-literal a="+strings.Repeat("x", 100_000)))
	expectText(t, fmt.Sprint(err), "database space exceeded")

	loadZooKeeper := func(node *cluster.Node) {
		report := cluster.MustRun(t, c.Command(node, "bench", "put", "--protocol", "zookeeper",
			"--target", node.ZooKeeper, "--clients", "4", "--count", "2000", "-o", "json"))
		expectText(t, strings.ReplaceAll(report, " ", ""), `"failed":0`)
	}
	loadZooKeeper(c.Leader())
	c.KillLeader()
	loadZooKeeper(c.Leader())
	k.waitForPods(3)

	// Deleting is allowed, and Kubernetes' own compaction then frees the space.
	_, err = client.Delete(ctx, "/filler/", clientv3.WithPrefix())
	cluster.Check(t, err)
	k.waitFor("create configmap accepted", "configmap/accepted created")
	k.startControllers()
	k.scale(5)
}
