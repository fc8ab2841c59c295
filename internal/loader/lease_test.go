package loader

import (
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/lease"
)

// loadingElsewhere is the state of a key that another node is loading.
var loadingElsewhere = leaseState{heldElsewhere: true}

func TestLeaseIsHeldUntilValueIsStored(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.inject(faults{storeDelay: time.Millisecond})
		f.get("k")
		f.wantQuery("k").reply("v")
		if !f.shard.leaseOf("k").heldHere {
			f.t.Error("the lease is free before the value is stored")
		}
		sleep(time.Millisecond)
		if f.shard.leaseOf("k").heldHere {
			f.t.Error("the lease is held after the value is stored")
		}
	})
}

func TestWaiterGetsValueOfLeaseHolder(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setLease("k", loadingElsewhere)
		c := f.get("k")
		sleep(time.Second)
		c.wantWaiting()
		f.shard.set("k", "theirs")
		c.want("theirs")
		f.wantCount("Shared", &f.counters.Shared, 1)
	})
}

func TestWaiterLoadsIfLeaseHolderFails(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setLease("k", loadingElsewhere)
		c := f.get("k")
		f.wantNoQuery()
		f.shard.setLease("k", leaseState{})
		f.wantQuery("k").reply("v")
		c.want("v")
	})
}

func TestMissOfLaggingReplicaWaitsForLeadersEntry(t *testing.T) {
	run(t, func(f *fixture) {
		f.shard.inject(faults{lagging: true})
		f.shard.set("k", "v")
		c := f.get("k")
		sleep(lease.Timeout - 1)
		f.shard.heal()
		c.want("v")
	})
}

func TestWaiterHedgesHalfwayToItsDeadline(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setLease("k", loadingElsewhere)
		c := f.getWithin(2*time.Second, "k")
		sleep(time.Second - 1)
		f.wantNoQuery()
		sleep(1)
		f.wantQuery("k").reply("ours")
		c.want("ours")
		f.wantStored("k", "ours")
	})
}

func TestJoiningCallerBringsHedgeForward(t *testing.T) {
	const timeout = lease.PollInterval / 3 // the running poll must be interrupted
	runBothKinds(t, func(f *fixture) {
		f.shard.setLease("k", loadingElsewhere)
		patient := f.get("k")
		hurried := f.getWithin(timeout, "k")
		sleep(timeout / 2)
		f.wantQuery("k").reply("v")
		patient.want("v")
		hurried.want("v")
	})
}

func TestWaiterKeepsWaitingIfHedgeIsTaken(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setLease("k", leaseState{heldElsewhere: true, hedgeTaken: true})
		c := f.get("k")
		sleep(cacheTimeout * 5 / 8)
		f.shard.set("k", "theirs")
		c.want("theirs")
	})
}

func TestSlowLoadYieldsToValueOfAnotherNode(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		c := f.get("k")
		f.wantQuery("k")
		f.shard.set("k", "theirs")
		sleep(lease.PollInterval)
		c.want("theirs")
	})
}

func TestUnresponsiveLeaderDelaysLoadOnlyBriefly(t *testing.T) {
	for _, tt := range []struct {
		name           string
		kind           option
		timeout, delay time.Duration
	}{
		{"replicated", func(*settings) {}, time.Minute, lease.Timeout},
		{"replicated, short deadline", func(*settings) {}, 30 * time.Millisecond, 10 * time.Millisecond},
		{"partitioned", partitioned, time.Minute, partitionTimeout},
		{"partitioned, short deadline", partitioned, 30 * time.Millisecond, 10 * time.Millisecond},
	} {
		t.Run(tt.name, func(t *testing.T) {
			run(t, func(f *fixture) {
				f.shard.inject(faults{unresponsive: true})
				f.getWithin(tt.timeout, "k")
				sleep(tt.delay - 1)
				f.wantNoQuery()
				sleep(1)
				f.wantQuery("k")
			}, tt.kind)
		})
	}
}

func TestJoiningCallerShortensWaitForUnresponsiveLeader(t *testing.T) {
	run(t, func(f *fixture) {
		f.shard.setLease("k", loadingElsewhere)
		f.get("k")
		f.shard.inject(faults{unresponsive: true})
		f.getWithin(2*partitionTimeout, "k")
		sleep(partitionTimeout - 1)
		f.wantQuery("k")
	}, partitioned)
}

// A load that started before the invalidation is applied would be discarded.
func TestLoadWaitsForPendingInvalidationOfItsKey(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.inject(faults{pendingKey: "k"})
		c := f.get("k")
		f.wantNoQuery()
		f.shard.remove("k")
		f.shard.heal()
		f.wantQuery("k").reply("v")
		c.want("v")
		f.wantStored("k", "v")
	})
}
