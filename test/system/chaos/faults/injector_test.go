package faults

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/test/system/chaos/call"
	"github.com/inelpandzic/imdgo/test/system/chaos/workload"
)

func TestShutdownFailsOnlyAfterWaitingForAFault(t *testing.T) {
	for name, c := range map[string]struct {
		err         error
		took        time.Duration
		duringFault bool
		want        bool
	}{
		"a timeout during a fault":  {context.DeadlineExceeded, 10 * time.Second, true, true},
		"a timeout without a fault": {context.DeadlineExceeded, 10 * time.Second, false, false},
		"a timeout that is early":   {context.DeadlineExceeded, 9 * time.Second, true, false},
		"another error":             {imdgo.ErrClosed, 10 * time.Second, true, false},
	} {
		got := mayTimeOut(c.err, c.took, c.duringFault)
		if got != c.want {
			t.Errorf("%s: excused is %v, want %v", name, got, c.want)
		}
	}
}

// stuckCluster is a cluster in which Leave fails with err after 30 s.
type stuckCluster struct {
	Cluster
	err    error
	leaves int
}

func (*stuckCluster) Start(string) {}

func (c *stuckCluster) Leave(string) error {
	c.leaves++
	time.Sleep(30 * time.Second)
	return c.err
}

func TestExtraNodeLeavesOnceTheClusterHasHealed(t *testing.T) {
	for name, c := range map[string]struct {
		err             error
		sinceDisruption time.Duration
		wantLeaves      int // the last one is the violation
	}{
		"timeouts after a disruption": {context.DeadlineExceeded, 0, 3},
		"a timeout a minute later":    {context.DeadlineExceeded, time.Minute, 1},
		"another error":               {imdgo.ErrClosed, 0, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster := &stuckCluster{err: c.err}
			log := workload.NewFaultLog(time.Now())
			in := &Injector{cluster: &loggedCluster{Cluster: cluster, log: log}, recoveringNode: extraNode,
				lastDisruption: time.Now().Add(-c.sinceDisruption)}
			in.removeExtraNode()
			if cluster.leaves != c.wantLeaves || in.Failure() == "" {
				t.Errorf("%s: got violation %q after %d calls, want one after %d", name, in.Failure(), cluster.leaves,
					c.wantLeaves)
			}
		})
	}
}

// shrunkCluster has the seeds a, b and c, but only the given members until the others rejoin.
type shrunkCluster struct {
	Cluster
	members []string
	rejoin  time.Time
}

func (*shrunkCluster) Names() []string            { return []string{"a", "b", "c"} }
func (*shrunkCluster) Address(node string) string { return node }

func (c *shrunkCluster) Do(string, *call.Call) (call.Result, bool) {
	if time.Now().Before(c.rejoin) {
		return call.Result{Outcome: call.Done, Members: c.members}, true
	}
	return call.Result{Outcome: call.Done, Members: c.Names()}, true
}

func TestFaultsPauseOnlyWhileMostSeedsAreRemoved(t *testing.T) {
	for name, c := range map[string]struct {
		members          []string
		rejoin, wantWait time.Duration
		wantViolation    bool
	}{
		"two seeds remain":       {[]string{"a", "b"}, time.Second, 0, false},
		"one seed remains":       {[]string{"a", extraNode}, time.Second, time.Second, false},
		"the others do not join": {[]string{"a"}, time.Hour, maxHealingTime, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			cluster := &shrunkCluster{members: c.members, rejoin: start.Add(c.rejoin)}
			run := &workload.Run{Faults: workload.NewFaultLog(start)}
			in := &Injector{cluster: &loggedCluster{Cluster: cluster}, run: run}
			in.shutDown("c", func(string) error { return nil }, true)
			in.awaitRemovedSeeds()
			waited := time.Since(start)
			hasViolation := in.Failure() != ""
			if waited != c.wantWait || hasViolation != c.wantViolation {
				t.Errorf("%s: waited %v with violation %q, want %v and %t", name, waited, in.Failure(), c.wantWait,
					c.wantViolation)
			}
		})
	}
}

func TestFaultsWithEffectsExist(t *testing.T) {
	for name := range effects {
		if !slices.ContainsFunc(all, func(f fault) bool { return f.name == name }) {
			t.Errorf("there is no fault %q", name)
		}
	}
}
