package registry_test

import (
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
)

// moment is long enough for a newly opened map to be registered, and ends before the first periodic check.
const moment = 20 * time.Millisecond

func TestHandlesThatAreOpenedTogetherAreRegisteredOnce(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		a := c.start("a")
		a.Open(replicated, options(ttl(1)))
		advance(time.Millisecond)
		a.Open(replicated, options(maxEntries(2)))
		advance(moment)
		c.wantApplied(command.Register)
		c.wantRegistrants(replicated, "a1")
		c.wantOptions(replicated, ttl(1), maxEntries(2))
	})
}

func TestReconcilerActsOnlyOnDifferences(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.createPartitionedMap()
		c.partitions[0].leader = "a"
		a := c.start("a")
		a.Open(partitioned, options(ttl(1)), 7)
		advance(time.Minute)
		a.Open(partitioned, options(ttl(1)), 7)
		advance(time.Minute)
		c.wantApplied(command.Register)
		c.partitions[0].wantApplied(command.SetOptions)
	})
}

func TestMapWithoutOptionsIsRegistered(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.start("a").Open(replicated, nil)
		advance(time.Minute)
		c.wantApplied(command.Register)
		c.wantRegistrants(replicated, "a1")
	})
}

func TestDefaultMapIsNotRegisteredMerelyByBeingOpen(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.start("a").Open(fsm.MapID{}, options(ttl(1)))
		c.start("b").Open(fsm.MapID{}, nil)
		advance(time.Minute)
		c.wantRegistrants(fsm.MapID{}, "a1")
	})
}

func TestFailedRegistrationIsRetried(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		a := c.start("a")
		advance(time.Minute)
		c.update(func() { c.err = errs.ErrTimeout })
		a.Open(replicated, options(ttl(1)))
		advance(time.Minute)
		c.update(func() { c.err = nil })
		advance(time.Second)
		c.wantRegistrants(replicated, "a1")
	})
}

func TestReconcilerPausesDuringAnOutage(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.outage = 1
		c.start("a").Open(replicated, options(ttl(1)))
		advance(time.Minute)
		c.wantApplied()
		c.update(func() { c.outage = 0 })
		advance(time.Second)
		c.wantApplied(command.Register)
	})
}

func TestProcessRegistersAgainAfterRejoining(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		b := c.start("b")
		b.Open(replicated, options(ttl(1)))
		advance(time.Minute)
		c.update(func() { b.id.Member = "rejoined" })
		advance(time.Second)
		c.wantRegistrants(replicated, "rejoined1")
	})
}

func TestLeaderRetiresADepartedProcessThatHasOnlyCheckedIn(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.start("a")
		c.setUp(func(dst []byte, timeout uint64) []byte {
			return command.AppendCheckIn(dst, timeout, command.Claim{Member: "b", Origin: 9})
		})
		advance(time.Minute)
		c.wantApplied(command.Retire)
		if gaps := c.state.Coverage().Gaps; len(gaps) != 1 {
			t.Errorf("the gaps are %v, want one", gaps)
		}
	})
}

func TestRestartedProcessRetiresItsPredecessorAfterADelay(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		old := c.start("b")
		old.Open(replicated, options(ttl(1)))
		advance(time.Minute)
		old.exit()

		c.start("b") // does not open the map, and does not lead
		advance(3 * time.Second)
		c.wantRegistrants(replicated, "b1")
		advance(time.Second)
		c.wantRegistrants(replicated)
	})
}

func TestOnlyTheLeaderRetiresDepartedMembersAndInOneOperation(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.leader = "nobody"
		for i, member := range []string{"a", "b", "c"} {
			p := c.start(member)
			p.Open(replicated, options(ttl(uint64(1+i))))
			advance(time.Minute)
			if member != "a" {
				p.exit()
			}
		}
		c.remove("b")
		c.remove("c")
		advance(time.Minute)
		c.wantApplied(command.Register, command.Register, command.Register)
		c.wantOptions(replicated, ttl(3))

		c.update(func() { c.leader = "a" })
		advance(time.Minute)
		c.wantApplied(command.Retire)
		c.wantRegistrants(replicated, "a1")
		c.wantOptions(replicated, ttl(1))
	})
}

func TestLeaderOfAPartitionCopiesTheOptionsAndDividesTheLimits(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.createPartitionedMap()
		led, other := c.partitions[0], c.partitions[1]
		led.leader = "b"
		c.start("a").Open(partitioned, options(ttl(5), maxEntries(100)))
		c.start("b") // need not have the map open
		advance(time.Second)
		led.wantOptions(inPartition, ttl(5), maxEntries(50))
		other.wantApplied()
	})
}

func TestEachPartitionMayHoldAtLeastOneEntry(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.createPartitionedMap()
		for _, p := range c.partitions {
			p.leader = "a"
		}
		c.start("a").Open(partitioned, options(maxEntries(1)))
		advance(time.Second)
		for _, p := range c.partitions {
			p.wantOptions(inPartition, maxEntries(1))
		}
	})
}

func TestOptionsAreNotCopiedToAPartitionWithoutTheMap(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.createMap(partitioned)
		c.partitions[0].leader = "a"
		c.start("a").Open(partitioned, options(ttl(5)))
		advance(time.Minute)
		c.partitions[0].wantApplied()
	})
}
