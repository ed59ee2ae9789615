package cluster

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// Node is one member of a cluster.
type Node struct {
	*Process
	// Address is that of etcd's API. Only Quorate has Native and ZooKeeper.
	Address, Native, ZooKeeper string

	peer    string
	data    string
	command func() *exec.Cmd
}

// Cluster is a running cluster of Quorate or etcd.
type Cluster struct {
	Nodes []*Node
	// Certificates is the folder that `quorate cert` has filled; empty without TLS.
	Certificates string

	t         T
	tls       *tls.Config
	isQuorate bool
}

// Options configure a cluster.
type Options struct {
	Nodes int
	// ProgressInterval is the time between progress notifications; 0 keeps the default.
	ProgressInterval time.Duration
	// TLS makes the nodes require client certificates. In Quorate, "admin" has all permissions.
	TLS bool
	// Settings are further settings of Quorate, as KEY=VALUE. Etcd ignores them.
	Settings []string
	// EtcdConfig is added to the configuration file of etcd.
	EtcdConfig string
	// Data is an existing data directory for the only node of etcd.
	Data string
}

// Subject starts the system under test. That is Quorate, unless QUORATE_TEST_SUBJECT is "etcd",
// which shows whether a test itself is right.
func Subject(t T, options Options) *Cluster {
	t.Helper()
	if os.Getenv("QUORATE_TEST_SUBJECT") == "etcd" {
		return Etcd(t, options)
	}
	return Quorate(t, options)
}

// Etcd starts genuine etcd, and waits until it serves.
func Etcd(t T, options Options) *Cluster {
	t.Helper()
	c := newCluster(t, options.Nodes)
	if options.Data != "" {
		c.Nodes[0].data = options.Data
	}
	if options.TLS {
		c.createCertificates()
	}

	var members []string
	for number, node := range c.Nodes {
		members = append(members, fmt.Sprintf("node%d=http://%s", number, node.peer))
	}
	for number, node := range c.Nodes {
		config := fmt.Sprintf(etcdConfig, number, node.data, c.URL(node), node.peer,
			strings.Join(members, ","), options.ProgressInterval.Nanoseconds())
		if options.TLS {
			config += fmt.Sprintf(etcdTLSConfig, c.Certificates, number+1)
		}
		config += options.EtcdConfig

		file := filepath.Join(t.TempDir(), "etcd.yaml")
		Check(t, os.WriteFile(file, []byte(config), 0o600))

		node.command = func() *exec.Cmd { return exec.Command(Program(t, "ETCD_ORACLE"), file) }
		node.Process = Start(t, node.command())
	}

	c.WaitUntilServing()
	return c
}

const etcdConfig = `name: node%[1]d
data-dir: %[2]s
listen-client-urls: %[3]s
advertise-client-urls: %[3]s
listen-peer-urls: http://%[4]s
initial-advertise-peer-urls: http://%[4]s
initial-cluster: %[5]s
watch-progress-notify-interval: %[6]d
enable-grpc-gateway: true
log-level: error
`

const etcdTLSConfig = `client-transport-security:
  cert-file: %[1]s/node-%[2]d-client.crt
  key-file: %[1]s/node-%[2]d-client.key
  trusted-ca-file: %[1]s/client-ca.crt
  client-cert-auth: true
`

func newCluster(t T, nodes int) *Cluster {
	c := &Cluster{t: t}
	for range nodes {
		data := filepath.Join(t.TempDir(), "data")
		c.Nodes = append(c.Nodes, &Node{Address: FreeAddress(), peer: FreeAddress(), data: data})
	}
	return c
}

// URLs returns the addresses of etcd's API on all nodes, with their scheme.
func (c *Cluster) URLs() []string {
	var urls []string
	for _, node := range c.Nodes {
		urls = append(urls, c.URL(node))
	}
	return urls
}

// URL returns the address of etcd's API on a node, with its scheme.
func (c *Cluster) URL(node *Node) string {
	if c.tls != nil {
		return "https://" + node.Address
	}
	return "http://" + node.Address
}

// Config returns the configuration of a client for these nodes, by default for all.
func (c *Cluster) Config(nodes ...*Node) clientv3.Config {
	if len(nodes) == 0 {
		nodes = c.Nodes
	}

	config := clientv3.Config{TLS: c.tls, Logger: zap.NewNop()}
	for _, node := range nodes {
		config.Endpoints = append(config.Endpoints, c.URL(node))
	}
	return config
}

// Client returns a client for these nodes, by default for all. It is closed with the test.
func (c *Cluster) Client(nodes ...*Node) *clientv3.Client {
	client, err := clientv3.New(c.Config(nodes...))
	Check(c.t, err)
	c.t.Cleanup(func() { client.Close() })
	return client
}

// ask makes a short call with a new connection, which has no back-off from earlier failures.
func (c *Cluster) ask(node *Node, call func(context.Context, *clientv3.Client) error) error {
	client, err := clientv3.New(c.Config(node))
	if err != nil {
		return err
	}
	defer client.Close()

	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	return call(ctx, client)
}

// WaitUntilServing waits until all nodes answer a linearizable read.
func (c *Cluster) WaitUntilServing() {
	c.t.Helper()
	for _, node := range c.Nodes {
		Eventually(c.t, "a read from "+node.Address, func() error {
			if !node.IsRunning() {
				c.t.Fatalf("the node %s has exited", node.Address)
			}
			return c.ask(node, func(ctx context.Context, client *clientv3.Client) error {
				_, err := client.Get(ctx, "ready")
				return err
			})
		})
	}
}

// Leader waits until a running node is the leader, and returns it.
func (c *Cluster) Leader() (leader *Node) {
	c.t.Helper()
	leads := func(ctx context.Context, client *clientv3.Client) error {
		status, err := client.Status(ctx, client.Endpoints()[0])
		if err == nil && status.Leader != status.Header.MemberId {
			return errors.New("it is a follower")
		}
		return err
	}

	Eventually(c.t, "a leader", func() error {
		for _, node := range c.Nodes {
			if node.IsRunning() && c.ask(node, leads) == nil {
				leader = node
				return nil
			}
		}
		return errors.New("no node leads")
	})
	return leader
}

// Followers returns the nodes that aren't the leader.
func (c *Cluster) Followers() (followers []*Node) {
	leader := c.Leader()
	for _, node := range c.Nodes {
		if node != leader {
			followers = append(followers, node)
		}
	}
	return followers
}

// KillLeader kills the leader with SIGKILL, and returns it.
func (c *Cluster) KillLeader() *Node {
	leader := c.Leader()
	leader.Kill()
	return leader
}

// Restart starts nodes that have exited, and waits until all nodes serve.
func (c *Cluster) Restart(nodes ...*Node) {
	c.t.Helper()
	for _, node := range nodes {
		node.Process = Start(c.t, node.command())
	}
	c.WaitUntilServing()
}
