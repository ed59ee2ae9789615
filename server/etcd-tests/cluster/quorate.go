package cluster

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/transport"
)

// Quorate starts `quorate serve` for each node, creates the cluster, and waits until it serves.
func Quorate(t T, options Options) *Cluster {
	t.Helper()
	c := newCluster(t, options.Nodes)
	c.isQuorate = true
	if options.TLS {
		c.createCertificates()
	}

	for number, node := range c.Nodes {
		node.Native = FreeAddress()
		node.ZooKeeper = FreeAddress()
		args := []string{"serve", "--data", node.data}
		for _, setting := range c.settings(number, options) {
			args = append(args, "--set", setting)
		}

		node.command = func() *exec.Cmd { return c.quorate(args...) }
		node.Process = Start(t, node.command())
	}

	if len(c.Nodes) > 1 {
		Eventually(t, "`quorate cluster init`", func() error {
			_, err := Run(c.Command(c.Nodes[0], "cluster", "init"))
			if err != nil && strings.Contains(err.Error(), "already") {
				return nil
			}
			return err
		})
	}
	c.WaitUntilServing()
	return c
}

func (c *Cluster) settings(number int, options Options) []string {
	node := c.Nodes[number]
	settings := []string{
		"listen.etcd=" + node.Address,
		"listen.client=" + node.Native,
		"listen.peer=" + node.peer,
		"listen.zookeeper=" + node.ZooKeeper,
		"listen.http=" + FreeAddress(),
	}

	var peers []string
	for _, node := range c.Nodes {
		peers = append(peers, node.peer)
	}
	if len(peers) == 1 {
		settings = append(settings, "cluster.single=true")
	} else {
		settings = append(settings, "cluster.join="+strings.Join(peers, ","))
	}

	if interval := options.ProgressInterval.Milliseconds(); interval > 0 {
		settings = append(settings, fmt.Sprintf("etcd.progress_interval=%d", interval))
	}
	if options.TLS {
		files := filepath.Join(c.Certificates, fmt.Sprintf("node-%d-client", number+1))
		settings = append(settings,
			"tls.client.cert="+files+".crt",
			"tls.client.key="+files+".key",
			"tls.client.ca="+filepath.Join(c.Certificates, "client-ca.crt"),
			"tls.client.require_client_cert=true",
			"access.admins=x509:CN=admin",
		)
	}
	return append(settings, options.Settings...)
}

func (c *Cluster) createCertificates() {
	c.Certificates = c.t.TempDir()
	create := func(args ...string) {
		MustRun(c.t, c.quorate(append([]string{"cert"}, append(args, "--dir", c.Certificates)...)...))
	}

	create("ca")
	for number := range c.Nodes {
		create("node", "--id", strconv.Itoa(number+1), "--host", "127.0.0.1")
	}

	ca, certificate, key := c.NewClientCertificate("admin")
	files := transport.TLSInfo{TrustedCAFile: ca, CertFile: certificate, KeyFile: key}
	config, err := files.ClientConfig()
	Check(c.t, err)
	c.tls = config
}

// NewClientCertificate creates a certificate with this common name, and returns its files.
func (c *Cluster) NewClientCertificate(name string) (ca, certificate, key string) {
	MustRun(c.t, c.quorate("cert", "client", "--name", name, "--dir", c.Certificates))
	files := filepath.Join(c.Certificates, "client-"+name)
	return filepath.Join(c.Certificates, "client-ca.crt"), files + ".crt", files + ".key"
}

func (c *Cluster) quorate(args ...string) *exec.Cmd {
	command := exec.Command(Program(c.t, "QUORATE_BINARY"), args...)
	// Nodes read their settings from variables with this prefix, so those of the tests stay out.
	for _, variable := range os.Environ() {
		if !strings.HasPrefix(variable, "QUORATE_") || strings.HasPrefix(variable, "QUORATE_CACHE_DIR=") {
			command.Env = append(command.Env, variable)
		}
	}
	return command
}

// Command returns a command of Quorate's command line that connects to one node.
func (c *Cluster) Command(node *Node, args ...string) *exec.Cmd {
	endpoint := node.Native
	if c.tls != nil {
		endpoint = fmt.Sprintf(
			"quorates://%s?ca=%[2]s/client-ca.crt&cert=%[2]s/client-admin.crt&key=%[2]s/client-admin.key",
			node.Native, c.Certificates)
	}

	command := c.quorate(args...)
	command.Env = append(command.Env, "QUORATE_ENDPOINTS="+endpoint)
	return command
}

// Restore replaces the cluster with one from a backup, by the steps of docs/backup.md.
func (c *Cluster) Restore(backup string) {
	c.t.Helper()
	for _, node := range c.Nodes {
		node.Kill()
		Check(c.t, os.RemoveAll(node.data))
	}

	first := c.Nodes[0]
	MustRun(c.t, c.quorate("snapshot", "restore", backup, "--data", first.data))
	for _, node := range c.Nodes {
		node.Process = Start(c.t, node.command())
	}

	for _, node := range c.Nodes[1:] {
		Eventually(c.t, "`quorate member add`", func() error {
			_, err := Run(c.Command(first, "member", "add", node.peer, "--voter"))
			return err
		})
	}
	c.WaitUntilServing()
}

// CheckDigests waits until all nodes have applied the same entries, and compares their digests.
// Nothing may write meanwhile. For etcd it does nothing.
func (c *Cluster) CheckDigests() {
	c.t.Helper()
	if !c.isQuorate {
		return
	}

	type status struct {
		Zxid   json.RawMessage `json:"applied_zxid"`
		Digest string          `json:"digest"`
	}
	Eventually(c.t, "all nodes at one zxid", func() error {
		all := make([]status, len(c.Nodes))
		for number, node := range c.Nodes {
			output, err := Run(c.Command(node, "cluster", "status", "-o", "json"))
			if json.Unmarshal([]byte(output), &all[number]) != nil || all[number].Digest == "" {
				return fmt.Errorf("no digest in %q: %v", output, err)
			}
			if string(all[number].Zxid) != string(all[0].Zxid) {
				return fmt.Errorf("%s", all)
			}
			if all[number].Digest != all[0].Digest {
				c.t.Fatalf("the nodes have different digests: %s", all)
			}
		}
		return nil
	})
}
