// Package systems runs unmodified programs that were made for etcd on three nodes of Quorate, and
// kills the leader meanwhile. `cargo xtask systems` installs them and runs these tests.
package systems

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"quorate/etcd-tests/cluster"
)

func expectText(t *testing.T, output, text string) {
	t.Helper()
	if !strings.Contains(output, text) {
		t.Fatalf("%q is missing in:\n%s", text, output)
	}
}

func TestEtcdctl(t *testing.T) {
	for _, variable := range []string{"ETCDCTL", "DEBIAN_ETCDCTL"} {
		t.Run(variable, func(t *testing.T) { useEtcdctl(t, cluster.Program(t, variable)) })
	}
}

func useEtcdctl(t *testing.T, program string) {
	c := cluster.Subject(t, cluster.Options{Nodes: 3})
	endpoints := c.URLs()
	command := func(line string) *exec.Cmd {
		command := exec.Command(program, strings.Fields(line)...)
		command.Env = append(os.Environ(), "ETCDCTL_ENDPOINTS="+strings.Join(endpoints, ","), "ETCDCTL_COMMAND_TIMEOUT=60s")
		return command
	}
	run := func(line string) string { return cluster.MustRun(t, command(line)) }
	t.Log(run("version"))

	expectText(t, run("put /a 1"), "OK")
	expectText(t, run("get /a"), "/a\n1\n")
	watch := cluster.Start(t, command("watch --prefix / --rev 1"))
	watch.WaitFor(t, "PUT\n/a\n1\n")
	holder := cluster.Start(t, command("lock report"))
	holder.WaitFor(t, "report/")
	waiter := cluster.Start(t, command("lock report echo acquired"))
	cluster.Start(t, command("elect chief ann")).WaitFor(t, "ann")

	for _, line := range []string{"endpoint status --cluster", "endpoint hashkv --cluster", "member list"} {
		output := run(line)
		for _, url := range endpoints {
			expectText(t, output, url)
		}
	}
	run("endpoint health --cluster")

	killed := c.KillLeader()
	c.Leader()
	expectText(t, run("put /a 2"), "OK")
	watch.WaitFor(t, "PUT\n/a\n1\nPUT\n/a\n2\n")
	if strings.Contains(waiter.Output(), "acquired") {
		t.Fatal("two clients hold the lock")
	}
	holder.Stop()
	waiter.WaitFor(t, "acquired")
	c.Restart(killed)

	lease := strings.Fields(run("lease grant 600"))[1]
	run("put /leased 1 --lease " + lease)
	expectText(t, run("lease keep-alive --once "+lease), "TTL(600)")
	expectText(t, run("lease timetolive --keys "+lease), "/leased")
	run("lease revoke " + lease)
	watch.WaitFor(t, "DELETE\n/leased\n")

	txn := command("txn")
	txn.Stdin = strings.NewReader("value(\"/a\") = \"2\"\n\nput /a 3\n\n\n")
	expectText(t, cluster.MustRun(t, txn), "SUCCESS")
	for _, line := range []string{"compaction 3", "defrag", "alarm list", "alarm disarm"} {
		run(line)
	}

	follower := c.Followers()[0]
	status, err := c.Client().Status(cluster.Context(t), c.URL(follower))
	cluster.Check(t, err)
	expectText(t, run(fmt.Sprintf("move-leader %x", status.Header.MemberId)), "Leadership transferred")

	endpoints = endpoints[:1]
	backup := filepath.Join(t.TempDir(), "backup")
	run("snapshot save " + backup)
	run("put /a 4")
	c.Restore(backup)
	expectText(t, run("get /a"), "/a\n3\n")

	for _, line := range []string{
		"user add root:secret", "user grant-role root root", "user add ann:secret", "role add app",
		"role grant-permission app --prefix readwrite /app/", "user grant-role ann app", "auth enable",
		"--user ann:secret put /app/a 1", "--user root:secret get /a",
	} {
		run(line)
	}
	_, err = cluster.Run(command("--user ann:secret get /a"))
	expectText(t, fmt.Sprint(err), "etcdserver: permission denied")
}
