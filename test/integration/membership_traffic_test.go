package integration

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// staticSeeds replaces a fleet's DNS name with the addresses of its first three pods.
func staticSeeds() imdgo.Option { return imdgo.WithMembers(pod(1), pod(2), pod(3)) }

// Three seeds leave room for more voters, but no other pod may vote.
func TestIdleNonVotersCauseLittleTraffic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		pods := testtier.Pick(10, 30)
		f := newFleet(t, pods, podBudget, staticSeeds())
		leader := f.leader().Name
		before := f.Net().Traffic(leader)
		time.Sleep(10 * time.Second)
		after := f.Net().Traffic(leader)
		atMost(t, "connections that the leader opens", after.Dials-before.Dials, 0)
		checkIns := pods * (1 + 2*5) / 5 // every 5 s, a response to each pod, and five entries with commit notices
		atMost(t, "the leader's messages per second", int(after.Writes-before.Writes)/10, 350*pods/30+checkIns)
	})
}

// Requests for a promotion that cannot be granted must not occupy the lock that joins need.
func TestDistantPodsJoinStaticSeeds(t *testing.T) {
	testtier.Long(t)
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, podBudget, staticSeeds())
		f.setLinks(40*time.Millisecond, gigabit)
		ready := awaitReady(f.start(27), time.Minute)
		atMost(t, "pods that are not ready", ready.failed, 0)
		atMost(t, "time until all are ready", ready.percentile(100), 15*time.Second)
	})
}

func TestJoinsShareHealthTables(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, podBudget)
		f.setLinks(time.Millisecond, gigabit)
		leader := f.leader().Name
		before := f.Net().Traffic(leader).Bytes
		atMost(t, "pods that are not ready", awaitReady(f.start(27), time.Minute).failed, 0)
		atMost(t, "bytes that the leader sends", f.Net().Traffic(leader).Bytes-before, 5_000_000)
	})
}
