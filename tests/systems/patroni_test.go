package systems

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"quorate/etcd-tests/cluster"
)

// The id of the user and of the group "nobody". PostgreSQL doesn't run as root.
const nobody = 65534

const patroniConfig = `scope: shop
name: %[1]s
etcd3: {hosts: "%[2]s"}
restapi: {listen: "%[3]s", connect_address: "%[3]s"}
watchdog: {mode: "off"}
bootstrap:
  dcs: {ttl: 20, loop_wait: 2, retry_timeout: 8}
  initdb: [no-sync]
postgresql:
  listen: "%[4]s"
  connect_address: "%[4]s"
  data_dir: %[5]s/%[1]s
  pgpass: %[5]s/%[1]s.pgpass
  bin_dir: %[6]s
  parameters: {unix_socket_directories: %[5]s}
  pg_hba: [host all all 127.0.0.1/32 trust, host replication all 127.0.0.1/32 trust]
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator, password: unused}
`

// database is Patroni with its PostgreSQL.
type database struct {
	*cluster.Process
	t                  *testing.T
	api, address, data string
}

func TestPatroni(t *testing.T) {
	c := cluster.Subject(t, cluster.Options{Nodes: 3})
	home := patroniHome(t)
	first := startDatabase(t, c, home, "first")
	first.waitForRole("primary")
	second := startDatabase(t, c, home, "second")
	second.waitForRole("replica")
	first.waitForQuery("create table orders as select 1 as id", "")
	second.waitForQuery("select count(*) from orders", "1")

	// The primary must keep its key, which it renews in each of its cycles.
	client := c.Client(c.Followers()...)
	leaderKey := func() int64 {
		response, err := client.Get(cluster.Context(t), "/service/shop/leader")
		cluster.Check(t, err)
		if len(response.Kvs) == 0 {
			t.Fatal("the primary has lost its key")
		}
		return response.Kvs[0].CreateRevision
	}
	cycles := func() int { return strings.Count(first.Output(), "the leader with the lock") }

	created := leaderKey()
	killed := c.KillLeader()
	goal := cycles() + 12
	cluster.Eventually(t, "more cycles than fit into the TTL", func() error {
		if cycles() < goal {
			return fmt.Errorf("%d of %d", cycles(), goal)
		}
		return nil
	})
	if leaderKey() != created || strings.Contains(first.Output(), "demot") {
		t.Fatal("the primary was demoted")
	}
	c.Restart(killed)

	// When the primary's machine fails, its lease expires, and the replica takes over.
	first.crash()
	second.waitForRole("primary")
	second.waitForQuery("insert into orders values (2)", "")
	second.waitForQuery("select count(*) from orders", "2")
}

// patroniHome returns a folder with a copy of Patroni that its user can read.
func patroniHome(t *testing.T) string {
	home, err := os.MkdirTemp("", "patroni")
	cluster.Check(t, err)
	t.Cleanup(func() { os.RemoveAll(home) })

	cluster.Check(t, os.CopyFS(filepath.Join(home, "packages"), os.DirFS(cluster.Program(t, "PATRONI_HOME"))))
	if os.Geteuid() == 0 {
		cluster.Check(t, os.Chown(home, nobody, nobody))
	}
	return home
}

func startDatabase(t *testing.T, c *cluster.Cluster, home, name string) *database {
	d := &database{t: t, api: cluster.FreeAddress(), address: cluster.FreeAddress(), data: filepath.Join(home, name)}
	hosts := strings.ReplaceAll(strings.Join(c.URLs(), ","), "http://", "")
	config := fmt.Sprintf(patroniConfig, name, hosts, d.api, d.address, home, cluster.Program(t, "POSTGRESQL_BIN"))
	cluster.Check(t, os.WriteFile(d.data+".yaml", []byte(config), 0o644))

	command := exec.Command("/usr/bin/python3", "-m", "patroni", d.data+".yaml")
	command.Dir = home
	command.Env = []string{"PATH=/usr/bin:/bin", "HOME=" + home, "PYTHONPATH=" + filepath.Join(home, "packages")}
	if os.Geteuid() == 0 {
		command.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	}

	d.Process = cluster.Start(t, command)
	t.Cleanup(d.crash)
	return d
}

// crash kills Patroni, and stops its PostgreSQL at once.
func (d *database) crash() {
	d.Kill()

	file := filepath.Join(d.data, "postmaster.pid")
	text, _ := os.ReadFile(file)
	line, _, _ := strings.Cut(string(text), "\n")
	if pid, err := strconv.Atoi(line); err == nil && pid > 1 {
		_ = syscall.Kill(pid, syscall.SIGQUIT)
		_ = os.Remove(file)
	}
}

func (d *database) waitForRole(role string) {
	cluster.Eventually(d.t, "the role "+role, func() error {
		response, err := http.Get("http://" + d.api + "/" + role)
		if err != nil {
			return err
		}
		response.Body.Close()
		if response.StatusCode != http.StatusOK {
			return fmt.Errorf("status %d", response.StatusCode)
		}
		return nil
	})
}

func (d *database) waitForQuery(query, result string) {
	host, port, _ := net.SplitHostPort(d.address)
	psql := filepath.Join(cluster.Program(d.t, "POSTGRESQL_BIN"), "psql")
	cluster.Eventually(d.t, query, func() error {
		output, err := cluster.Run(exec.Command(psql, "-XAtq", "-h", host, "-p", port, "-U", "postgres", "-c", query))
		if err == nil && strings.TrimSpace(output) != result {
			return fmt.Errorf("the result is %q", output)
		}
		return err
	})
}
