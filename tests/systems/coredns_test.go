package systems

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"quorate/etcd-tests/cluster"
)

func TestCoreDNS(t *testing.T) {
	c := cluster.Subject(t, cluster.Options{Nodes: 3})
	program := cluster.Program(t, "COREDNS")
	t.Log(cluster.MustRun(t, exec.Command(program, "-version")))

	address := cluster.FreeAddress()
	_, port, _ := net.SplitHostPort(address)
	config := fmt.Sprintf("shop.test:%s {\n bind 127.0.0.1\n errors\n etcd {\n  endpoint %s\n }\n}\n",
		port, strings.Join(c.URLs(), " "))
	file := filepath.Join(t.TempDir(), "Corefile")
	cluster.Check(t, os.WriteFile(file, []byte(config), 0o600))
	cluster.Start(t, exec.Command(program, "-conf", file))

	resolver := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, address)
	}}
	client := c.Client(c.Followers()...)
	ctx := cluster.Context(t)
	publish := func(host string) {
		_, err := client.Put(ctx, "/skydns/test/shop/db/1", fmt.Sprintf(`{"host": %q}`, host))
		cluster.Check(t, err)

		cluster.Eventually(t, "the record "+host, func() error {
			found, err := resolver.LookupIP(ctx, "ip4", "db.shop.test.")
			if len(found) != 1 || found[0].String() != host {
				return fmt.Errorf("%v, %v", found, err)
			}
			return nil
		})
	}

	publish("127.0.0.11")
	c.KillLeader()
	c.Leader()
	publish("127.0.0.12")
}
