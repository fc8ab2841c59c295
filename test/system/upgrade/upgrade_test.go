package upgrade

import (
	"encoding/binary"
	"flag"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

var (
	clusters = flag.Int("clusters", 2, "the number of clusters; every second one uses data directories")
	rolls    = flag.Int("rolls", 1, "how often each cluster is upgraded and rolled back")
)

// A rolling upgrade under load is followed by a rollback. After each step, no acknowledged write is
// missing, and all replicas have the same hash.
func TestRolls(t *testing.T) {
	t.Parallel()
	var rolled, written atomic.Int64
	t.Cleanup(func() { t.Logf("%d upgrades and rollbacks, %d acknowledged keys", rolled.Load(), written.Load()) })
	for i := range *clusters {
		t.Run(fmt.Sprint(i, []string{" in memory", " on disk"}[i%2]), func(t *testing.T) {
			t.Parallel()
			c, random := newCluster(t, 3, i%2 == 1), rand.New(rand.NewPCG(uint64(i), 0))
			c.run(older, c.nodes...)
			c.fill(c.nodes[0], 50)
			c.load()
			for range *rolls {
				start := time.Now()
				c.roll(random, c.run, newer, func(done, left []*node) {
					if len(left) > 0 {
						c.expectRejection(done[0], left...)
					}
				})
				c.awaitUpgrade(c.nodes[0])
				c.check(c.nodes[0])
				c.roll(random, c.rollBack, older, func(done, left []*node) {
					if len(left) > 0 {
						c.expectRejection(left[0], done...)
					}
				})
				t.Logf("roll %d of %d took %.0f s", rolled.Add(1), *clusters**rolls, time.Since(start).Seconds())
			}
			c.expectEvent("protocol_upgraded")
			c.expectEvent("protocol_downgraded")
			written.Add(int64(len(c.written())))
		})
	}
}

// roll restarts all nodes with a release, in random order. It kills a third of the processes, and closes
// the others. It calls step after each node.
func (c *cluster) roll(random *rand.Rand, start func(release, ...*node), to release, step func(done, left []*node)) {
	c.t.Helper()
	nodes := slices.Clone(c.nodes)
	random.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
	for i, n := range nodes {
		before := len(c.written())
		if random.IntN(3) == 0 {
			n.kill()
		} else {
			c.stop(n)
		}
		start(to, n)
		step(nodes[:i+1], nodes[i+1:])
		c.check(n)
		if len(c.written()) == before {
			c.t.Fatal("no background write succeeded")
		}
	}
}

// rollBack runs nodes with an earlier release, one at a time. It removes a data directory if the release says to.
func (c *cluster) rollBack(r release, nodes ...*node) {
	c.t.Helper()
	for _, n := range nodes {
		if n.dir != "" && c.rejectsDirectory(r, n) {
			must(c.t, os.RemoveAll(n.dir))
		}
		c.run(r, n)
	}
}

// rejectsDirectory reports whether a release exits with the advice for a rollback. It leaves the node stopped.
func (c *cluster) rejectsDirectory(r release, n *node) bool {
	c.t.Helper()
	const advice = "remove the directory on one instance at a time, and wait for WaitReady"
	return c.failsToStart(r, n, advice)
}

// Nodes of two releases bootstrap a cluster. Whichever release leads, all calls except Trial work on both.
func TestEitherReleaseLeads(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, false)
	c.start(newer, c.nodes[0])
	c.run(older, c.nodes[1:]...)
	must(t, c.nodes[0].call("Ready", waitTimeout))
	c.fill(c.nodes[0], 500)
	for _, leader := range c.nodes[:2] {
		c.eventually(func() error { return leader.call("Lead", true) })
		c.expectRejection(c.nodes[0], c.nodes[1:]...)
		c.check(c.nodes[0])
		c.check(c.nodes[1])
	}
}

// If the protocol version was never upgraded, the older release resumes from the data directory.
func TestRollbackOfPartialUpgrade(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, true)
	c.run(older, c.nodes...)
	c.replace(newer, c.nodes[:2]...)
	c.fill(c.nodes[0], 20)
	for _, n := range c.nodes {
		n.kill()
	}
	c.run(older, c.nodes...)
	c.check(c.nodes[0])
}

// If all nodes are rolled back simultaneously, none starts. The newer release then finds all entries again, and the
// procedure in the error keeps them, with no other wait than WaitReady.
func TestSimultaneousRollback(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, true)
	c.run(newer, c.nodes...)
	c.awaitUpgrade(c.nodes[0])
	c.fill(c.nodes[0], 100)
	c.check(c.nodes[0])
	for _, n := range c.nodes {
		n.kill()
	}
	for _, n := range c.nodes {
		if !c.rejectsDirectory(older, n) {
			t.Fatalf("the older release accepted the directory of %s", n.addr)
		}
	}
	c.run(newer, c.nodes...)
	c.check(c.nodes[0])

	for _, n := range c.nodes {
		c.stop(n)
		c.rollBack(older, n)
	}
	c.check(c.nodes[0])
}

// One of two voters restarts with the older release. The other has no quorum without it, so no log entry
// can downgrade the protocol version first.
func TestRollbackOfHalfOfTheVoters(t *testing.T) {
	withAndWithoutDataDirs(t, func(t *testing.T, onDisk bool) {
		c := newCluster(t, 2, onDisk)
		c.run(newer, c.nodes...)
		c.awaitUpgrade(c.nodes[0])
		c.fill(c.nodes[0], 20)
		c.nodes[1].kill()
		c.rollBack(older, c.nodes[1])
		c.expectEvent("cluster_recovered")
		c.check(c.nodes[1])
	})
}

// One of two voters is rolled back after it has reported the newer protocol version. The patch makes the
// leader believe that report permanently. If the leader appended the upgrade to the log, the voter would
// reject that entry and all later ones.
func TestUpgradeWaitsForEveryVoter(t *testing.T) {
	t.Parallel()
	const lookup = "member, allReported := oldestMember(members)"
	trusting := build("trusting", checkout, "-tags", "nextversion",
		patch(t, "internal/membership/upgrade/upgrade.go", lookup,
			lookup+"; member.Protocol, allReported = protocol.Newest, true"))
	c := newCluster(t, 2, true)
	c.run(older, c.nodes...)
	c.replace(trusting, c.nodes[0])
	c.eventually(func() error { return c.nodes[0].call("Lead", true) })
	c.fill(c.nodes[0], 20)
	c.check(c.nodes[1])
}

// A member's release does not support the cluster's protocol version. It rejects the entries, and the
// cluster downgrades.
func TestMemberMissesUpgrade(t *testing.T) {
	t.Parallel()
	premature := build("premature", checkout, "-tags", "nextversion", patch(t, "internal/membership/upgrade/upgrade.go",
		"allReported && time.Since(u.lastDowngrade) > upgradeBackoff\n"+
			"\tif !mayUpgrade {\n\t\treturn\n\t}\n"+
			"\tannounced := u.peers.AnnounceUpgrade(ctx, member.Protocol)\n\tif announced {",
		"(allReported || true)\n\tif mayUpgrade {"))
	c := newCluster(t, 3, true)
	c.run(older, c.nodes...)
	c.fill(c.nodes[0], 20)
	for _, n := range c.nodes {
		n.kill()
	}
	c.run(premature, c.nodes[:2]...)
	c.awaitUpgrade(c.nodes[0])
	c.fill(c.nodes[0], 20)
	c.run(older, c.nodes[2])
	c.expectEvent("protocol_downgraded")
	c.check(c.nodes[2])
	if strings.Contains(c.log.String(), "event=member_replaced") {
		t.Error("the member did not resume from its data directory")
	}
}

// A node whose only peers speak another protocol version reports that.
func TestProtocolMismatch(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2, false)
	other, err := net.Listen("tcp", c.nodes[1].addr)
	must(t, err)
	defer other.Close()
	reply := []byte("imd\xf5\x03\x01\x28\x29\x00\x00\x00\x00\x00\x00\x00\x01") // versions 40 to 41
	reply = binary.BigEndian.AppendUint32(reply, crc32.Checksum(reply, crc32.MakeTable(crc32.Castagnoli)))
	go func() {
		for conn, err := other.Accept(); err == nil; conn, err = other.Accept() {
			_, _ = io.CopyN(io.Discard, conn, 88) // the preamble; after a failure, the node redials
			_, _ = conn.Write(reply)
			_ = conn.Close()
		}
	}()
	c.start(older, c.nodes[0])
	c.eventually(func() error {
		err := c.nodes[0].call("Ready", 100*time.Millisecond)
		if err != nil && strings.Contains(err.Error(), "supports protocol versions 40 to 41") {
			return nil
		}
		return fmt.Errorf("unexpected result of Ready: %v", err)
	})
	c.expectEvent("protocol_mismatch")
}

// The planted bug changes the cost of entries without a new protocol version. Both the golden log and a
// cluster of two releases must reveal it.
func TestChangedEntryCostIsDetected(t *testing.T) {
	t.Parallel()
	bug := patch(t, "internal/store/cost.go", "const entryCost = 62", "const entryCost = 70")
	out, err := run(root, "go", "test", bug, "-vet=off", "-run", "^TestGoldenLog$", "./fsm")
	if !strings.Contains(out, "nodes of both releases would have different entries") {
		t.Errorf("the golden log did not detect the bug: %v", err)
	}
	c := newCluster(t, 3, false)
	c.start(older, c.nodes[:2]...)
	c.run(build("costly", checkout, bug), c.nodes[2])
	c.eventually(func() error {
		c.fill(c.nodes[0], 100)
		if c.compare(c.nodes[0]) == nil {
			return fmt.Errorf("the hashes are equal after %d keys", len(c.written()))
		}
		return nil
	})
}
