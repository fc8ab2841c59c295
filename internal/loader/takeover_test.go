package loader

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/lease"
)

// quarter is a quarter of the time of most callers in these tests.
const quarter = 250 * time.Millisecond

// hedgedElsewhere is the state of a key that two other nodes are loading.
var hedgedElsewhere = leaseState{heldElsewhere: true, hedgeTaken: true}

func (f *fixture) getManyWithin(timeout time.Duration, keys ...string) *caller {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	f.t.Cleanup(cancel)
	return f.start(ctx, true, keys...)
}

// wantQueryAfter checks that the next query comes after exactly d, and is for these keys.
func (f *fixture) wantQueryAfter(d time.Duration, keys ...string) *query {
	f.t.Helper()
	sleep(d - 1)
	f.wantNoQuery()
	sleep(1)
	return f.wantQuery(keys...)
}

func (f *fixture) wantRunning(queries ...*query) {
	f.t.Helper()
	for _, q := range queries {
		if q.isCanceled() {
			f.t.Errorf("a query for %q is canceled", q.keys)
		}
	}
}

func (f *fixture) wantCanceled(q *query) {
	f.t.Helper()
	if !q.isCanceled() {
		f.t.Errorf("a query for %q is still running", q.keys)
	}
}

// startTwoLoads starts a load of "k", and a second one whose caller has a quarter of its time left.
func (f *fixture) startTwoLoads() (first, second *query) {
	f.t.Helper()
	f.get("k").cancel()
	first = f.wantQuery("k")
	f.getWithin(4*quarter, "k")
	return first, f.wantQueryAfter(3*quarter, "k")
}

func TestCallerRunsItsOwnFunctionAtThreeQuarters(t *testing.T) {
	others := map[string]func(*fixture){
		"other nodes": func(f *fixture) { f.shard.setLease("k", hedgedElsewhere) },
		"a patient caller": func(f *fixture) {
			f.getWithin(time.Hour, "k")
			f.wantQuery("k")
		},
		"a caller that has left": func(f *fixture) {
			f.get("k").cancel()
			f.wantQuery("k")
		},
		"a batch": func(f *fixture) {
			f.getMany("k", "2/other")
			f.wantQuery("k", "2/other")
		},
	}
	callers := map[string]struct {
		get     func(*fixture) *caller
		timeout time.Duration
	}{
		"GetOrLoad":          {func(f *fixture) *caller { return f.getWithin(time.Second, "k") }, time.Second},
		"GetOrLoadMany":      {func(f *fixture) *caller { return f.getManyWithin(time.Second, "k") }, time.Second},
		"without a deadline": {func(f *fixture) *caller { return f.get("k") }, cacheTimeout},
	}
	for other, hang := range others {
		for name, tt := range callers {
			t.Run(name+" waits for "+other, func(t *testing.T) {
				runBothKinds(t, func(f *fixture) {
					f.shard.remove("k") // the load needs a recent version to be stored
					hang(f)
					c := tt.get(f)
					f.wantQueryAfter(tt.timeout*3/4, "k").reply("own")
					c.want("own")
					f.wantStored("k", "own")
				})
			})
		}
	}
}

func TestCallerReliesOnLoadThatStartedAfterItArrived(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setLease("k", hedgedElsewhere)
		early := f.getWithin(2*time.Second, "k")
		late := f.getWithin(4*quarter, "k")
		q := f.wantQueryAfter(3*quarter, "k") // the shorter deadline decides
		sleep(time.Second)
		late.wantErr(errs.ErrTimeout)
		q.reply("v")
		early.want("v")
	})
}

func TestSimultaneousCallersTakeOverOnce(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.get("k")
		f.wantQuery("k")
		var callers []*caller
		for range 20 {
			callers = append(callers, f.getWithin(4*quarter, "k"))
		}
		f.wantQueryAfter(3*quarter, "k").reply("v")
		for _, c := range callers {
			c.want("v")
		}
	})
}

func TestCallerThatTookOverGetsWhicheverValueComesFirst(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.get("here")
		first := f.wantQuery("here")
		c := f.getWithin(4*quarter, "here")
		f.wantQueryAfter(3*quarter, "here")
		first.reply("first")
		c.want("first")

		f.shard.setLease("k", hedgedElsewhere)
		c = f.getWithin(4*quarter, "k")
		f.wantQueryAfter(3*quarter, "k")
		f.shard.set("k", "theirs")
		c.want("theirs")
	})
}

func TestLeaseStartsNoLoadAfterTakeover(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setLease("k", hedgedElsewhere)
		c := f.getWithin(4*quarter, "k")
		q := f.wantQueryAfter(3*quarter, "k")
		f.shard.setLease("k", leaseState{})
		q.reply("v")
		c.want("v")
	})
}

func TestThirdLoadReplacesSecondOnceItsCallerHasLeft(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.get("k").cancel()
		first := f.wantQuery("k")
		owner := f.getWithin(4*quarter, "k")
		second := f.wantQueryAfter(3*quarter, "k")
		f.getWithin(quarter/2, "k")
		sleep(quarter / 2)
		f.wantNoQuery()

		c := f.getWithin(quarter/2, "k")
		sleep(quarter/2 - 1)
		f.wantNoQuery()
		owner.cancel()
		f.wantRunning(first)
		f.wantCanceled(second)
		f.wantQuery("k").reply("third")
		c.want("third")
	})
}

func TestSlowFirstLoadFillsCacheWhileOthersAreReplaced(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		first, second := f.startTwoLoads()
		for range 5 {
			f.getWithin(4*quarter, "k")
			third := f.wantQueryAfter(3*quarter, "k")
			f.wantCanceled(second)
			second = third
		}
		first.reply("v")
		f.wantStored("k", "v")
	})
}

func TestLoadsThatAreTooOldToJoinCountTowardLimit(t *testing.T) {
	run(t, func(f *fixture) {
		first := f.getWithin(time.Hour, "k")
		f.wantQuery("k")
		sleep(cacheTimeout)
		f.getWithin(time.Hour, "k")
		f.wantQuery("k")
		sleep(cacheTimeout)
		c := f.get("k")
		f.wantNoQuery()
		first.cancel() // the second caller never joined the first load
		sleep(0)
		f.wantQuery("k").reply("v")
		c.want("v")
	})
}

func TestReplacedBatchContinuesOnlyAsFirstLoadOfAnotherKey(t *testing.T) {
	for name, isFirst := range map[string]bool{"first": true, "second": false} {
		t.Run(name, func(t *testing.T) {
			run(t, func(f *fixture) {
				f.get("a").cancel()
				f.wantQuery("a")
				f.shard.setLease("b", hedgedElsewhere)
				if !isFirst {
					f.shard.setLease("b", leaseState{})
					f.get("b").cancel()
					f.wantQuery("b")
				}
				f.getManyWithin(4*quarter, "a", "b")
				batch := f.wantQueryAfter(3*quarter, "a", "b")
				f.getWithin(4*quarter, "a")
				f.wantQueryAfter(3*quarter, "a")
				if !isFirst {
					f.wantCanceled(batch)
					return
				}
				batch.replyWith(found("replaced"), found("B"))
				f.wantNotStored("a")
				f.wantStored("b", "B")
			})
		})
	}
}

func TestStaleLoadsDoNotHoldUpCallerAfterInvalidation(t *testing.T) {
	for name, invalidate := range map[string]func(*fixture){
		"on another node": func(f *fixture) { f.shard.remove("k") },
		"on this node": func(f *fixture) {
			f.shard.remove("k")
			f.group.Forget("m", "k")
		},
	} {
		t.Run(name, func(t *testing.T) {
			runBothKinds(t, func(f *fixture) {
				first, second := f.startTwoLoads()
				invalidate(f)
				c := f.get("k")
				third := f.wantQuery("k")
				second.reply("old")
				first.reply("older")
				c.wantWaiting()
				third.reply("new")
				c.want("new")
				f.wantStored("k", "new")
			})
		})
	}
}

func TestCallerFromBeforeInvalidationReliesOnLaterLoadOnceItIsDue(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.get("k")
		f.wantQuery("k")
		early := f.getWithin(4*quarter, "k")
		f.shard.remove("k")
		f.get("k")
		sleep(3 * quarter)
		f.wantQuery("k").reply("new")
		early.want("new")
	})
}

func TestStaleLoadsWithoutCallersAreReplaced(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		_, second := f.startTwoLoads()
		sleep(quarter)
		f.shard.remove("k")
		f.load("k", "v")
		f.wantCanceled(second)
	})
}

func TestOlderLoadDoesNotOverwriteNewer(t *testing.T) {
	for name, condition := range map[string]faults{
		"stored":       {},
		"being stored": {storeDelay: time.Millisecond},
		"in an outage": {outage: 1},
	} {
		t.Run(name, func(t *testing.T) {
			runBothKinds(t, func(f *fixture) {
				f.shard.inject(condition)
				first, second := f.startTwoLoads()
				second.reply("newer")
				f.shard.play(func() { f.shard.storeDelay = 0 })
				first.reply("older")
				sleep(maxStoreWait)
				f.get("k").want("newer")
			})
		})
	}
}

func TestFailureOfOneLoadLeavesCallersOfTheOther(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		owner := f.getWithin(4*quarter, "k")
		first := f.wantQuery("k")
		patient := f.get("k")
		hurried := f.getWithin(4*quarter, "k")
		f.wantQueryAfter(3*quarter, "k").fail(errSource)
		hurried.wantErr(errSource)
		first.reply("v")
		owner.want("v")
		patient.want("v")
	})
}

func TestCallersThatAreDueShareFailureOfSecondLoad(t *testing.T) {
	run(t, func(f *fixture) {
		f.get("k")
		f.wantQuery("k")
		callers := []*caller{f.getWithin(4*quarter, "k"), f.getWithin(4*quarter, "k")}
		f.wantQueryAfter(3*quarter, "k").fail(errSource)
		for _, c := range callers {
			c.wantErr(errSource)
		}
	})
}

func TestKeyThatBusyBatchCannotLoadGoesToWaiter(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setLease("k", loadingElsewhere)
		batch := f.getMany("k", "slow")
		slow := f.wantQuery("slow")
		c := f.get("k")
		f.shard.setLease("k", leaseState{})
		f.wantQuery("k").reply("K")
		c.want("K")
		slow.reply("S")
		batch.want("K", "S")
	})
}

func TestWaiterHedgesForBusyBatch(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setLease("k", loadingElsewhere)
		f.getMany("k", "slow")
		f.wantQuery("slow")
		c := f.getWithin(4*quarter, "k")
		f.wantQueryAfter(2*quarter, "k").reply("v")
		c.want("v")
	})
}

func TestFunctionOfBatchRunsOnceAtATime(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setLease("free", loadingElsewhere)
		f.shard.setLease("hangs", hedgedElsewhere)
		c := f.getManyWithin(4*quarter, "free", "hangs", "slow")
		slow := f.wantQuery("slow")
		f.shard.setLease("free", leaseState{})
		sleep(4*quarter - 1)
		f.wantNoQuery()
		slow.reply("S")
		f.wantQuery("free", "hangs").replyWith(found("F"), found("H"))
		c.want("F", "H", "S")
	})
}

func TestPollOfOnePartitionDoesNotDelayFreeKeyOfAnother(t *testing.T) {
	run(t, func(f *fixture) {
		f.shard.setLease("a", loadingElsewhere)
		f.m.shards[1].setLease("2/b", loadingElsewhere)
		f.getMany("a", "2/b")
		f.shard.setLease("a", leaseState{})
		f.wantQueryAfter(pollGrace, "a")
	}, partitioned)
}

func TestWaitsForClusterShareAThird(t *testing.T) {
	const third = lease.Timeout / 2
	runBothKinds(t, func(f *fixture) {
		// The leader responds late to the first request, and the next one waits for a pending invalidation.
		f.shard.inject(faults{unresponsive: true, pendingKey: "k"})
		c := f.getWithin(3*third, "k")
		sleep(third / 2)
		f.shard.inject(faults{pendingKey: "k"})
		q := f.wantQueryAfter(third/2, "k")
		f.shard.inject(faults{storeDelay: time.Second})
		q.reply("v")
		c.want("v")
	})
}

func TestWaitForStoreEndsAfterAThird(t *testing.T) {
	const third = maxStoreWait / 2
	runBothKinds(t, func(f *fixture) {
		f.shard.inject(faults{storeDelay: time.Second})
		c := f.getWithin(3*third, "k")
		f.wantQuery("k").reply("v")
		sleep(third - 1)
		c.wantWaiting()
		sleep(1)
		c.want("v")
		sleep(time.Second)
		f.wantStored("k", "v")
	})
}

// A pausedTable delays the result of its next lookup.
type pausedTable struct {
	*fakeMap
	resume chan chan struct{}
}

func (t pausedTable) Probe(ctx context.Context, deadline time.Time, hits []hit) bool {
	responded := t.fakeMap.Probe(ctx, deadline, hits)
	select {
	case resume := <-t.resume:
		<-resume
	default:
	}
	return responded
}

func TestCallerAfterRemovalDoesNotGetEntryThatEarlierLookupFound(t *testing.T) {
	for name, consistency := range map[string]option{"eventual": func(*settings) {}, "linearizable": linearizable} {
		t.Run(name, func(t *testing.T) {
			runBothKinds(t, func(f *fixture) {
				paused := pausedTable{f.m, make(chan chan struct{}, 1)}
				f.table = paused
				f.shard.setLease("k", loadingElsewhere)
				early := f.get("k")
				resume := make(chan struct{})
				paused.resume <- resume
				f.shard.set("k", "old")
				f.shard.remove("k")
				late := f.get("k")
				close(resume)
				synctest.Wait()
				early.want("old")
				f.wantQuery("k").reply("new")
				late.want("new")
			}, consistency)
		})
	}
}
