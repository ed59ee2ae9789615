package client

import (
	"io"
	"testing"

	"quorate/etcd-tests/cluster"
)

// A snapshot needs the permission backup, which clients on the node's own machine have by default.
func TestALocalClientMayTakeASnapshot(t *testing.T) {
	c := cluster.Quorate(t, cluster.Options{Nodes: 1})
	snapshot, err := c.Client().Snapshot(cluster.Context(t))
	cluster.Check(t, err)
	defer snapshot.Close()

	length, err := io.Copy(io.Discard, snapshot)
	cluster.Check(t, err)
	if length%512 != 32 {
		t.Fatalf("%d bytes are not whole blocks and a checksum", length)
	}
}
