package integration

import (
	"context"
	"fmt"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// A write issued just after the leader is lost succeeds promptly.
func TestWritesResumeQuicklyAfterLeaderLoss(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		lose    func(c *imdgotest.Cluster, leader string)
		limit   time.Duration
		restart bool // the leader must be restarted
	}{
		"killed":         {(*imdgotest.Cluster).Kill, 20 * time.Millisecond, true},
		"closed":         {(*imdgotest.Cluster).Stop, 20 * time.Millisecond, true},
		"isolated":       {(*imdgotest.Cluster).Isolate, 1200 * time.Millisecond, false},
		"cannot send":    {cutOneWay(true), 1200 * time.Millisecond, false},
		"cannot receive": {cutOneWay(false), 1500 * time.Millisecond, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3)
				for range 5 {
					// After many elections in quick succession, the next one backs off for up to 8 s.
					time.Sleep(10 * time.Second)
					leader, writer := c.Leader().Name, c.Followers()[0]
					start := time.Now()
					go test.lose(c, leader)
					synctest.Wait()
					ok(t, writer.Cache.Set("k", "v"))
					if took := time.Since(start); took > test.limit {
						t.Errorf("write took %v, want at most %v", took, test.limit)
					}
					time.Sleep(3 * time.Second)
					c.Heal()
					if test.restart {
						c.Start(leader)
					}
					c.WaitReady()
				}
			})
		})
	}
}

func cutOneWay(outbound bool) func(*imdgotest.Cluster, string) {
	return func(c *imdgotest.Cluster, leader string) {
		for _, n := range c.Followers() {
			if outbound {
				c.CutOneWay(leader, n.Name)
			} else {
				c.CutOneWay(n.Name, leader)
			}
		}
	}
}

// One follower cannot reach the leader, but another can, so the leader is not considered dead.
func TestBrokenLinkCausesNoElection(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for name, cut := range map[string]func(c *imdgotest.Cluster, leader, follower string){
		"both ways":       (*imdgotest.Cluster).Cut,
		"to the follower": (*imdgotest.Cluster).CutOneWay,
		"to the leader":   func(c *imdgotest.Cluster, leader, follower string) { c.CutOneWay(follower, leader) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3)
				leader := c.Leader()
				term := leader.Cache.Stats().Term
				cut(c, leader.Name, c.Followers()[0].Name)
				for range 10 * 60 {
					time.Sleep(time.Second)
					ok(t, leader.Cache.Set("k", "v"))
				}
				if now := leader.Cache.Stats().Term; now != term {
					t.Errorf("%d elections in ten minutes, want 0", now-term)
				}
			})
		})
	}
}

// leaderAndOthers returns the names of the leader and of the other nodes.
func leaderAndOthers(c *imdgotest.Cluster) (leader string, others []string) {
	leader = c.Leader().Name
	for _, n := range c.Nodes() {
		if n.Name != leader {
			others = append(others, n.Name)
		}
	}
	return leader, others
}

// The first node to campaign is 10 ms away, so its log always lags slightly. The others reject it, and one
// of them campaigns immediately.
func TestWritesResumeQuicklyAfterRejectedCandidate(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for size := range 3 {
		size += 3
		t.Run(fmt.Sprint(size, " nodes"), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, size)
				time.Sleep(time.Second)
				leader, others := leaderAndOthers(c)
				for i, a := range c.Nodes() {
					for _, b := range c.Nodes()[:i] {
						delay := time.Millisecond / 2
						if a.Name == others[0] || b.Name == others[0] {
							delay = 10 * time.Millisecond
						}
						c.Delay(a.Name, b.Name, delay)
					}
				}
				writer := c.Node(others[1]).Cache
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				for i := range 4 {
					go func() {
						for ctx.Err() == nil {
							_ = writer.Set(fmt.Sprint(i), "v") // fails at the end of the test
						}
					}()
				}
				time.Sleep(time.Second)
				start := time.Now()
				c.Kill(leader)
				ok(t, writer.Set("k", "v"))
				if took := time.Since(start); took > 500*time.Millisecond {
					t.Errorf("write took %v", took)
				}
			})
		})
	}
}

// A follower has asked an unreachable peer whether it has a leader. That probe is still pending when a new
// leader is elected, and its failure must not depose the new leader.
func TestSlowLeaderProbeDoesNotDeposeNewLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 5)
		time.Sleep(time.Second)
		leader, others := leaderAndOthers(c)
		c.Cut(others[0], others[3])
		time.Sleep(2 * time.Second)
		term := c.Leader().Cache.Stats().Term
		c.Kill(leader)
		time.Sleep(5 * time.Second)
		if now := c.Leader().Cache.Stats().Term; now != term+1 {
			t.Errorf("killing the leader caused %d elections, want 1", now-term)
		}
	})
}

// The disk fails on the node that is about to campaign.
func TestFailedDiskDuringAnElection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		c := imdgotest.NewCluster(t, 5, imdgotest.WithDataDirs(dir))
		time.Sleep(time.Second)
		leader, others := leaderAndOthers(c)
		c.Cut(others[0], others[3]) // delays the election
		time.Sleep(2 * time.Second)
		corruptLogPages(t, filepath.Join(dir, others[0], "raft.db"))
		c.Kill(leader)
		time.Sleep(5 * time.Second)
		ok(t, c.Node(others[1]).Cache.Set("k", "v"))
		start := time.Now()
		c.Stop(others[0])
		if took := time.Since(start); took > 5*time.Second {
			t.Errorf("Close took %v", took)
		}
	})
}

// A lagging voter grants every vote. Each of the other two wins with it, appends an entry, and so rejects the other's
// next candidacy. If each rejection started an election immediately, they would depose each other forever.
func TestCandidatesDoNotDuel(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for range 16 { // the duel starts only if Raft's random timer fires first on the voter with the second newest log
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 3)
			newest, newer, lagging := c.Leader(), c.Followers()[0], c.Followers()[1]
			c.Isolate(lagging.Name)
			ok(t, newest.Cache.Set("k", "committed"))
			c.Isolate(newer.Name)
			_ = newest.Cache.Set("k", "appended") // it fails without a quorum
			time.Sleep(10 * time.Second)
			c.Heal()
			c.Delay(newest.Name, newer.Name, 10*time.Millisecond)
			c.Delay(newest.Name, lagging.Name, 10*time.Millisecond)
			c.Delay(newer.Name, lagging.Name, 9*time.Millisecond)
			time.Sleep(10 * time.Second)
			if term := newest.Cache.Stats().Term; term > 10 {
				t.Fatalf("the cluster has reached term %d", term)
			}
			ok(t, newest.Cache.Set("k", "v"))
		})
	}
}
