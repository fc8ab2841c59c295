package integration

import (
	"fmt"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// In this file, the names of the nodes no longer lead to them, and the cluster must heal without a restart.

// b starts at the previous address of c, and takes its name. Then DNS is corrected, and c starts.
func TestStaleNameOfDuplicateIsReplaced(t *testing.T) {
	t.Parallel()
	forEachSetup(t, testtier.Pick("memory", "memory secret sharedCert"), func(t *testing.T, c *namedCluster) {
		c.start("a", 1)
		c.start("b", 3)
		c.store()
		c.point(1, 3, 4)
		c.start("c", 4)
		time.Sleep(time.Minute)
		c.wantHealed()
	})
}

// b takes the name of c, which its certificate lacks.
func TestStaleNameIsReplacedByCertifiedOne(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachSetup(t, "ownCert", func(t *testing.T, c *namedCluster) {
		c.start("a", 1)
		c.start("b", 3)
		time.Sleep(20 * time.Second)
		c.point(1, 3, 4)
		c.start("c", 4)
		time.Sleep(time.Minute)
		ok(t, c.Node(pod(1)).Cache.Set("k", "v"))
		c.wantHealed()
	})
}

// Each node has the name of another.
func TestStaleNamesAreRotated(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachSetup(t, "memory disk sharedCert", func(t *testing.T, c *namedCluster) {
		c.startAll(2, 3, 1)
		c.point(2, 3, 1)
		c.resetConnections()
		time.Sleep(time.Minute)
		c.wantHealed()
	})
}

// b and c have each other's names, and keep a leader. a, whose name is right, must rejoin them.
func TestStaleNamesAdmitRestartedNode(t *testing.T) {
	t.Parallel()
	forEachSetup(t, testtier.Pick("memory", "memory disk"), func(t *testing.T, c *namedCluster) {
		c.startAll(1, 3, 2)
		c.point(1, 3, 2)
		time.Sleep(10 * time.Second)
		c.Kill(pod(1))
		time.Sleep(3 * time.Second)
		c.start("a", 1)
		time.Sleep(time.Minute)
		c.wantHealed()
	})
}

// The names are right, but for 90 s, the records are not. Meanwhile, all connections break.
func TestWrongRecordsKeepEntries(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, wrong := range [][]int{{2, 1, 3}, {1, 1, 1}, {7, 8, 9}} {
		t.Run(fmt.Sprint(wrong), func(t *testing.T) {
			forEachSetup(t, "memory ownCert", func(t *testing.T, c *namedCluster) {
				c.startAll(1, 2, 3)
				c.point(wrong...)
				time.Sleep(10 * time.Second)
				c.resetConnections()
				time.Sleep(80 * time.Second)
				wantWriters(t, c.Cluster, pods(1, 3)...)
				c.point(1, 2, 3)
				time.Sleep(15 * time.Second)
				c.wantHealed()
			})
		})
	}
}

// For a minute, the names lead to another cluster with the same name and no secret, and all connections break.
func TestWrongRecordsLeadToStaging(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachSetup(t, "memory", func(t *testing.T, c *namedCluster) {
		c.startAll(1, 2, 3)
		for _, name := range pods(4, 6) {
			c.Start(name, imdgo.WithMembers(pods(4, 6)...))
		}
		time.Sleep(5 * time.Second)
		ok(t, c.Node(pod(4)).Cache.Set("k", "staging"))
		c.point(4, 5, 6)
		time.Sleep(10 * time.Second)
		c.resetConnections()
		time.Sleep(time.Minute)
		c.point(1, 2, 3)
		time.Sleep(30 * time.Second)
		wantGet(t, "k", "staging", c.Node(pod(4)))
		for _, name := range pods(4, 6) {
			c.Kill(name)
		}
		c.wantHealed()
	})
}

// The names move to new machines, and then back. The old nodes must end up with their names.
func TestWrongRecordsAreRolledBack(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	forEachSetup(t, "memory", func(t *testing.T, c *namedCluster) {
		c.startAll(1, 2, 3)
		c.point(4, 5, 6)
		for i, seed := range []string{"a", "b", "c"} {
			c.start(seed, 4+i)
		}
		time.Sleep(time.Minute)
		c.point(1, 2, 3)
		time.Sleep(30 * time.Second)
		for _, name := range pods(4, 6) {
			c.Kill(name)
		}
		time.Sleep(10 * time.Second)
		ok(t, c.Node(pod(1)).Cache.Set("k", "v"))
		c.wantHealed()
	})
}
