package systems

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"quorate/etcd-tests/cluster"
)

// controlPlane is Kubernetes' API server, controller manager and scheduler. There is no kubelet, so
// pods are scheduled, but never run.
type controlPlane struct {
	t         *testing.T
	home      string
	address   string
	processes []*cluster.Process
}

const kubeconfig = `apiVersion: v1
kind: Config
clusters: [{name: test, cluster: {server: "https://%s", certificate-authority: apiserver.crt}}]
users: [{name: test, user: {token: test}}]
contexts: [{name: test, context: {cluster: test, user: test}}]
current-context: test
`

const workerNode = `apiVersion: v1
kind: Node
metadata: {name: worker}
status:
  allocatable: {cpu: "8", memory: 8Gi, pods: "110"}
  capacity: {cpu: "8", memory: 8Gi, pods: "110"}
`

// newControlPlane starts Kubernetes on a store, with one node and the deployment "web".
func newControlPlane(t *testing.T, store *cluster.Cluster) *controlPlane {
	k := &controlPlane{t: t, home: t.TempDir(), address: cluster.FreeAddress()}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	cluster.Check(t, err)
	encoded, err := x509.MarshalECPrivateKey(key)
	cluster.Check(t, err)

	k.write("accounts.key", string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: encoded})))
	k.write("tokens.csv", "test,admin,admin,system:masters\n")
	k.write("kubeconfig", fmt.Sprintf(kubeconfig, k.address))
	k.write("node.yaml", workerNode)
	t.Log(cluster.MustRun(t, k.command("kube-apiserver", "--version")))

	k.start(store)
	k.kubectl("create -f node.yaml")
	k.kubectl("create deployment web --image web --replicas 0")
	return k
}

func (k *controlPlane) write(name, text string) {
	cluster.Check(k.t, os.WriteFile(filepath.Join(k.home, name), []byte(text), 0o600))
}

func (k *controlPlane) command(program, line string) *exec.Cmd {
	command := exec.Command(filepath.Join(cluster.Program(k.t, "KUBERNETES_BIN"), program), strings.Fields(line)...)
	command.Dir = k.home
	command.Env = []string{"HOME=" + k.home, "KUBECONFIG=" + filepath.Join(k.home, "kubeconfig")}
	return command
}

func (k *controlPlane) start(store *cluster.Cluster) {
	// The advertised address may be loopback only because no endpoint is published.
	_, port, _ := net.SplitHostPort(k.address)
	server := k.command("kube-apiserver", `--bind-address=127.0.0.1 --secure-port=`+port+`
		--advertise-address=127.0.0.1 --endpoint-reconciler-type=none --cert-dir=.
		--token-auth-file=tokens.csv --authorization-mode=RBAC --service-cluster-ip-range=10.0.0.0/24
		--service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key
		--service-account-issuer=test --disable-admission-plugins=TaintNodesByCondition
		--watch-cache-sizes=configmaps#0 --etcd-compaction-interval=10s
		--etcd-servers=`+strings.Join(store.URLs(), ","))
	if store.Certificates != "" {
		files := filepath.Join(store.Certificates, "client-")
		server.Args = append(server.Args, "--etcd-cafile="+files+"ca.crt",
			"--etcd-certfile="+files+"apiserver.crt", "--etcd-keyfile="+files+"apiserver.key")
	}
	k.processes = []*cluster.Process{cluster.Start(k.t, server)}
	k.waitFor("get --raw /readyz", "ok")
	k.startControllers()
}

// startControllers starts the controller manager and the scheduler.
func (k *controlPlane) startControllers() {
	const shared = "--kubeconfig=kubeconfig --secure-port=0 " +
		"--leader-elect-lease-duration=21s --leader-elect-renew-deadline=20s"
	const controllers = " --controllers=deployment,replicaset,serviceaccount,namespace,garbagecollector"
	k.processes = append(k.processes,
		cluster.Start(k.t, k.command("kube-controller-manager", shared+controllers)),
		cluster.Start(k.t, k.command("kube-scheduler", shared)))
}

func (k *controlPlane) stopControllers() {
	for _, process := range k.processes[1:] {
		process.Kill()
	}
	k.processes = k.processes[:1]
}

func (k *controlPlane) stop() {
	for _, process := range k.processes {
		process.Kill()
	}
}

func (k *controlPlane) kubectl(line string) string {
	k.t.Helper()
	return cluster.MustRun(k.t, k.command("kubectl", line))
}

// waitFor repeats a command of kubectl until it succeeds and prints exactly this.
func (k *controlPlane) waitFor(line, expected string) {
	k.t.Helper()
	cluster.Eventually(k.t, "kubectl "+line, func() error {
		for _, process := range k.processes {
			if !process.IsRunning() {
				k.t.Fatal("a process of the control plane has exited")
			}
		}

		output, err := cluster.Run(k.command("kubectl", line))
		if err == nil && strings.TrimSpace(output) != strings.TrimSpace(expected) {
			return fmt.Errorf("it prints %q instead of %q", output, expected)
		}
		return err
	})
}

// scale changes the deployment, and waits until its pods are created and scheduled.
func (k *controlPlane) scale(replicas int) {
	k.t.Helper()
	k.waitFor(fmt.Sprint("scale deployment web --replicas ", replicas), "deployment.apps/web scaled")
	k.waitForPods(replicas)
}

func (k *controlPlane) waitForPods(count int) {
	k.t.Helper()
	k.waitFor("get pods -o jsonpath={.items[*].spec.nodeName}", strings.Repeat("worker ", count))
}

// pods returns a field of the metadata of all pods.
func (k *controlPlane) pods(field string) string {
	return k.kubectl("get pods --chunk-size 2 -o jsonpath={.items[*].metadata." + field + "}")
}
