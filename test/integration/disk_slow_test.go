//go:build chaos

package integration

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/subprocess"
)

// Only internal/failpoint can slow down a disk, so this test needs the chaos build tag.
func TestSlowDiskBlocksNoPartition(t *testing.T) {
	for _, write := range []time.Duration{800 * time.Millisecond, 8 * time.Second} {
		for _, leads := range []bool{false, true} {
			t.Run(fmt.Sprint(write, ", leads: ", leads), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newSlowNodeCluster(t, 4, leads, imdgotest.WithDataDirs(t.TempDir()))
					slow, until := c.Clock().Node(c.slow), time.Now().Add(28*time.Second)
					failpoint.SetHook(func(point string, node any) bool {
						if point == "entries stored" && node == any(slow) {
							time.Sleep(min(write, time.Until(until)))
						}
						return false
					})
					c.runWorkload(8*time.Second, c.others...)
					for time.Until(until) > 0 { // the metadata group's timestamp entries keep probing the disk
						c.wantReplicaNodes(3)
						time.Sleep(time.Second / 4)
					}
					c.healAndCheck()
				})
			})
		}
	}
}

// hashicorp/raft#503: Raft's main loop waits for the disk while its heartbeats continue. A leader
// whose disk hangs is replaced. If all disks are slow, the leader stays.
func TestSlowDiskDeposesOnlyAStalledLeader(t *testing.T) {
	for name, hangs := range map[string]bool{"the leader's disk hangs": true, "all disks are slow": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(t.TempDir()))
				leader, follower := c.Leader(), c.Followers()[0].Cache
				m, stale := open[string, int](t, follower, "m"), open[string, int](t, leader.Cache, "m")
				ok(t, m.Set(ctx, "k", 0))
				term, slow := follower.Stats().Term, c.Clock().Node(leader.Name)
				until := time.Now().Add(40 * time.Second)
				failpoint.SetHook(func(point string, node any) bool {
					switch {
					case point != "entries stored":
					case !hangs:
						time.Sleep(min(400*time.Millisecond, time.Until(until)))
					case node == any(slow):
						time.Sleep(time.Until(until))
					}
					return false
				})
				defer failpoint.SetHook(func(string, any) bool { return false })
				const writes = 20
				for i := range writes {
					limited, cancel := context.WithTimeout(ctx, 8*time.Second)
					ok(t, m.Set(limited, "k", i+1))
					cancel()
				}
				if now := follower.Stats().Term; (now != term) != hangs {
					t.Errorf("the term went from %d to %d", term, now)
				}
				if hangs {
					eventually(t, "the blocked node stops claiming to lead", func() bool {
						s := leader.Cache.Stats()
						return s.Leader != s.NodeID
					})
				}
				if e, err := stale.GetEntry(ctx, "k", imdgo.Linearizable); err == nil && e.Value != writes {
					t.Errorf("a linearizable read returned %d, want %d or an error", e.Value, writes)
				}
				time.Sleep(time.Until(until))
				ok(t, c.Converged(ctx))
			})
		})
	}
}

// The leader's state machine is blocked. Health reports cannot reveal that: the node responds promptly, and
// its disk is idle. The test runs in real time, because goroutines that wait for the state machine's mutex
// would stop synctest's clock.
func TestLeaderWithBlockedStateMachineStepsDown(t *testing.T) {
	var log subprocess.Output
	c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithTimeout(30*time.Second),
		imdgo.WithLogger(slog.New(slog.NewTextHandler(&log, nil)))))
	blocked, follower := c.Leader(), c.Followers()[0].Cache
	clock, unblock := c.Clock().Node(blocked.Name), make(chan struct{})
	failpoint.SetHook(func(point string, node any) bool {
		if point == "entry applied" && node == any(clock) {
			<-unblock
		}
		return false
	})
	defer failpoint.SetHook(func(string, any) bool { return false })
	defer close(unblock)
	for range 2 { // the first write may only start the stall
		ok(t, follower.Set("k", 1))
	}
	stalls := func() int { return strings.Count(log.String(), "event=leader_stalled") }
	eventually(t, "the stall is logged", func() bool { return stalls() > 0 })
	if got := stalls(); got != 1 {
		t.Errorf("%d stalls were logged, want 1", got)
	}
}

// The coordinator repeats its request faster than the leader writes to its disk. If each request became a log entry,
// the learner could lack the last one in every epoch.
func TestLeaderWithSlowDiskAddsLearnerOncePerEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log lockedBuffer
		logger := slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))
		c := imdgotest.NewCluster(t, 1, imdgotest.WithDataDirs(t.TempDir()),
			imdgotest.WithCacheOptions(imdgo.WithLogger(logger)))
		ok(t, openPartitioned[int](t, c.Leader().Cache, "m").Set(ctx, "k", 1))
		failpoint.SetHook(func(point string, node any) bool {
			if point == "entries stored" && node == c.Clock().Node("n1") {
				time.Sleep(20 * time.Millisecond)
			}
			return false
		})
		defer failpoint.SetHook(func(string, any) bool { return false })
		c.Start("n2")
		c.WaitReady()
		for i := range 8 {
			partition := fmt.Sprintf("logger=imdgo.raft partition=%d ", i)
			added := log.count(partition + "command=AddNonvoter")
			epochs := log.count(`msg="election won" ` + partition)
			if added == 0 || added >= epochs { // the last epoch needs no learner
				t.Errorf("partition %d added its learner %d times in %d epochs", i, added, epochs)
			}
		}
	})
}
