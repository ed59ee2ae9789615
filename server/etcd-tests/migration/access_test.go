// This file has the migrations from an etcd with TLS, users or several servers.

package migration

import (
	"errors"
	"net"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"quorate/etcd-tests/cluster"
)

// cheapPasswords spares etcd the CPU time for hashing passwords.
const cheapPasswords = "bcrypt-cost: 4\n"

func TestASourceWithTLSNeedsItsCAAndACertificate(t *testing.T) {
	s := start(t, cluster.Options{TLS: true, EtcdConfig: cheapPasswords})
	s.fill("/key/", 20)
	ca, certificate, key := s.etcd.NewClientCertificate("root")

	s.expectRefusal(s.migrate("--copy"), exitUsage, "--etcd-ca")
	s.expectRefusal(s.command("migrate", "--from-etcd", s.etcd.Nodes[0].Address, "--copy"), exitUnreachable, "--etcd-ca")
	s.expectRefusal(s.migrate("--copy", "--etcd-ca", ca), exitUnreachable, "--etcd-cert")

	// The common name of the certificate is the user.
	s.enableUsers()
	s.cutOver("--etcd-ca", ca, "--etcd-cert", certificate, "--etcd-key", key)
}

func (s *sides) login(server *cluster.Cluster, name, password string) *clientv3.Client {
	config := server.Config()
	config.Username = name
	config.Password = password
	client, err := clientv3.New(config)
	cluster.Check(s.t, err)
	s.t.Cleanup(func() { client.Close() })
	return client
}

// enableUsers gives etcd the users root and ann, who may use the keys below /app/.
func (s *sides) enableUsers() {
	s.check(s.source.UserAdd(s.ctx, "root", "pass:word"))
	s.check(s.source.UserGrantRole(s.ctx, "root", "root"))
	s.check(s.source.RoleAdd(s.ctx, "app"))
	s.check(s.source.RoleGrantPermission(s.ctx, "app", "/app/", "/app0", clientv3.PermissionType(clientv3.PermReadWrite)))
	s.check(s.source.UserAdd(s.ctx, "ann", "secret"))
	s.check(s.source.UserGrantRole(s.ctx, "ann", "app"))

	s.check(s.source.AuthEnable(s.ctx))
	s.source = s.login(s.etcd, "root", "pass:word")
}

func TestUsersAndRolesAreCopiedAndWorkWithNewPasswords(t *testing.T) {
	s := start(t, cluster.Options{EtcdConfig: cheapPasswords})
	s.fill("/app/", 20, clientv3.WithLease(s.grant(s.source, 600)))

	// etcd's own clients accept a user while authentication is off.
	s.mustMigrate("--plan", "--etcd-user", "root:unused")
	s.enableUsers()
	s.expectRefusal(s.migrate("--copy"), exitDenied, "--etcd-user")
	s.expectRefusal(s.migrate("--copy", "--etcd-user", "ann:secret"), exitDenied, "role root")
	s.expectRefusal(s.migrate("--copy", "--etcd-user", "root:wrong"), exitDenied, "authentication failed")
	s.cutOver("--etcd-user", "root:pass:word")

	s.check(s.target.UserChangePassword(s.ctx, "root", "new"))
	s.check(s.target.UserChangePassword(s.ctx, "ann", "newer"))
	s.check(s.target.AuthEnable(s.ctx))
	ann := s.login(s.quorate, "ann", "newer")
	s.check(ann.Put(s.ctx, "/app/1", "allowed"))
	if _, err := ann.Put(s.ctx, "/other", ""); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Fatalf("a write outside of the role: %v", err)
	}
}

func TestATokenThatEndsDuringACutoverIsRenewed(t *testing.T) {
	s := start(t, cluster.Options{EtcdConfig: cheapPasswords + "auth-token-ttl: 1\n"})
	s.fill("/key/", 20)
	s.enableUsers()

	cluster.MustRun(t, s.command("migrate", "--from-etcd", s.etcd.URLs()[0], "--cutover",
		"--settle", "3s", "--etcd-user", "root:pass:word"))
	if count := s.all(s.target).Count; count != 20 {
		t.Fatalf("%d keys were copied", count)
	}
}

func TestAServerThatHangsIsSkipped(t *testing.T) {
	s := start(t, cluster.Options{})
	s.fill("/key/", 20)

	// The kernel accepts connections for this listener, and nothing answers them.
	hanging, err := net.Listen("tcp", "127.0.0.1:0")
	cluster.Check(t, err)
	defer hanging.Close()

	servers := hanging.Addr().String() + "," + s.etcd.Nodes[0].Address
	cluster.Eventually(t, "a copy with a short timeout", func() error {
		_, err := cluster.Run(s.command("migrate", "--from-etcd", servers, "--copy", "--timeout", "1s"))
		return err
	})
	cluster.Check(t, s.difference())
}
