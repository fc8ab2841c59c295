package integration

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestLeaderSendsEachWriteOncePerPod checks the basis of the sizing rule for the leader's link.
func TestLeaderSendsEachWriteOncePerPod(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const followers, size = 4, 10_000
		f := newFleet(t, 3, podBudget)
		f.setLinks(time.Millisecond, gigabit)
		atMost(t, "pods that are not ready", awaitReady(f.start(2), time.Minute).failed, 0)
		leader := f.leader()
		ok(t, leader.m.SetMany(ctx, f.batch(1, 1)))
		before := f.Net().Traffic(leader.Name).Bytes
		stop := f.write(f.follower(), 100, size)
		time.Sleep(time.Second)
		writes := stop()
		atMost(t, "staleness", f.staleFor(leader, f.follower(), 1), 10*time.Millisecond)
		sent := f.Net().Traffic(leader.Name).Bytes - before
		want := int64(len(writes.succeeded)) * followers * size
		if sent < want || sent > want*11/10 {
			t.Errorf("the leader sent %d bytes, want %d plus at most 10%%; writes: %v", sent, want, writes)
		}
	})
}
