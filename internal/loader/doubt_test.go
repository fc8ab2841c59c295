package loader

import (
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/local"
)

func bounded(d time.Duration) option {
	return func(s *settings) {
		s.guarantee.Bounded = true
		s.guarantee.Staleness = d
	}
}

// setDoubtful stores the value "old" under keys, and waits until it is in doubt.
func (f *fixture) setDoubtful(keys ...string) {
	for _, key := range keys {
		f.shard.set(key, "old")
	}
	f.shard.recordGap()
	sleep(bound)
}

// runAllKinds is runBothKinds, and also runs the test with a Linearizable map.
func runAllKinds(t *testing.T, test func(*fixture), opts ...option) {
	runBothKinds(t, test, opts...)
	t.Run("linearizable", func(t *testing.T) { run(t, test, append(opts, linearizable)...) })
}

func TestEntryInDoubtIsReplaced(t *testing.T) {
	for _, value := range []string{"new", "old"} {
		t.Run(value, func(t *testing.T) {
			runAllKinds(t, func(f *fixture) {
				f.setDoubtful("k")
				f.load("k", value)
				f.wantStored("k", value)
				sleep(time.Hour)
				f.get("k").want(value)
				f.wantCount("reloads", &f.counters.Reloads, 1)
			})
		})
	}
}

func TestReloadWaitsForOtherNode(t *testing.T) {
	runAllKinds(t, func(f *fixture) {
		f.setDoubtful("k")
		f.shard.setLease("k", loadingElsewhere)
		c := f.get("k")
		sleep(time.Second)
		c.wantWaiting()
		f.shard.set("k", "new")
		c.want("new")
	})
}

func TestReloadHoldsLease(t *testing.T) {
	runAllKinds(t, func(f *fixture) {
		f.setDoubtful("k")
		first := f.get("k")
		second := f.get("k")
		sleep(time.Second) // the renewals do not take the old entry for another node's value
		if !f.shard.leaseOf("k").heldHere {
			f.t.Error("the reload holds no lease")
		}
		f.wantQuery("k").reply("new")
		first.want("new")
		second.want("new")
	})
}

func TestReloadWithoutResponseDoesNotReturnOldValue(t *testing.T) {
	run(t, func(f *fixture) {
		f.setDoubtful("k")
		f.shard.inject(faults{unresponsive: true})
		c := f.get("k")
		sleep(time.Second)
		f.wantQuery("k").reply("new")
		sleep(maxStoreWait)
		c.want("new")
	})
}

func TestFailedReloadReturnsError(t *testing.T) {
	runAllKinds(t, func(f *fixture) {
		f.setDoubtful("k")
		c := f.get("k")
		f.wantQuery("k").fail(errSource)
		c.wantErr(errSource)
		f.wantStored("k", "old")
		f.load("k", "new")
	})
}

func TestBatchReloadsAndRemoves(t *testing.T) {
	runAllKinds(t, func(f *fixture) {
		f.setDoubtful("a", "b")
		f.shard.set("c", "current")
		c := f.getMany("a", "b", "c", "d")
		f.wantQuery("a", "b", "d").replyWith(found("new"), absent, found("first"))
		c.want("new", "current", "first")
		f.wantStored("a", "new")
		f.wantNotStored("b")
	})
}

func TestReloadReturnsNotFoundOnceEntryIsRemoved(t *testing.T) {
	for name, opts := range map[string][]option{"plain": nil, "RefreshAfter": {refreshingHourly}} {
		t.Run(name, func(t *testing.T) {
			runAllKinds(t, func(f *fixture) {
				f.setDoubtful("k")
				f.shard.inject(faults{storeDelay: time.Millisecond})
				c := f.get("k")
				f.wantQuery("k").fail(errs.ErrNotFound)
				c.wantWaiting()
				sleep(time.Millisecond)
				c.wantErr(errs.ErrNotFound)
				f.wantNotStored("k")
			}, opts...)
		})
	}
}

func TestOldValueDoesNotReturnOnceSourceHasAnother(t *testing.T) {
	for name, finish := range map[string]func(*query){
		"no value":      func(q *query) { q.fail(errs.ErrNotFound) },
		"another value": func(q *query) { q.reply("new") },
	} {
		t.Run(name, func(t *testing.T) {
			runBothKinds(t, func(f *fixture) {
				f.node.isFull.Store(true)
				f.shard.set("k", "old")
				f.shard.loseLeader()
				sleep(bound)
				f.get("k")
				finish(f.wantQuery("k"))

				c := f.get("k")
				f.wantQuery("k").fail(errSource)
				c.wantErr(errSource)
				f.shard.heal()
				f.load("k", "newer")
				f.get("k").want("newer")
			}, refreshingHourly)
		})
	}
}

func TestShadowIsDoubtedLikeEntry(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.m.otherReleaseRuns.Store(true)
		f.shard.setWithSchema("k", "foreign", otherSchema)
		f.load("k", "old")
		f.shard.recordGap()
		sleep(bound - time.Second)
		f.get("k").want("old")
		sleep(time.Second)
		f.load("k", "new")
		sleep(time.Hour)
		f.get("k").want("new")
		f.wantStored("k", "foreign")
	})
}

// startOuter starts a load of the key "outer", and returns its caller and its query.
func (f *fixture) startOuter() (*caller, *query) {
	f.t.Helper()
	c := f.get("outer")
	return c, f.wantQuery("outer")
}

func TestNestedCallReloadsWhatPrecedesGap(t *testing.T) {
	for name, cache := range map[string]func(*fixture){
		"entry": func(f *fixture) { f.shard.set("k", "old") },
		"local value": func(f *fixture) {
			f.shard.inject(faults{storeErr: errs.ErrFull})
			f.load("k", "old")
		},
		"shadow": func(f *fixture) {
			f.m.otherReleaseRuns.Store(true)
			f.shard.setWithSchema("k", "foreign", otherSchema)
			f.load("k", "old")
		},
	} {
		t.Run(name, func(t *testing.T) {
			runBothKinds(t, func(f *fixture) {
				cache(f)
				f.shard.recordGap()
				f.get("k").want("old")
				_, outer := f.startOuter()
				nested := f.start(outer.ctx, false, "k")
				f.wantQuery("k").reply("new")
				nested.want("new")
				f.start(outer.ctx, false, "k").want("new")
			}, bounded(time.Hour))
		})
	}
}

func TestNestedCallReloadsRevalidationThatPrecedesGap(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.setDoubtful("k")
		f.shard.loseLeader()
		f.load("k", "old")
		_, outer := f.startOuter()
		f.start(outer.ctx, false, "k").want("old") // it was revalidated after the first gap

		f.shard.recordGap()
		nested := f.start(outer.ctx, false, "k")
		f.wantQuery("k").reply("new")
		nested.want("new")
		f.get("k").want("new")
	})
}

func TestNestedCallDoesNotJoinLoadThatPrecedesGap(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.get("k")
		f.wantQuery("k")
		f.shard.recordGap()
		_, outer := f.startOuter()
		nested := f.start(outer.ctx, false, "k")
		f.wantQuery("k").reply("new")
		nested.want("new")
	})
}

// The other node's value is good enough for the caller whose lease request the nested call shares.
func TestNestedCallDoesNotShareResultThatPrecedesGap(t *testing.T) {
	run(t, func(f *fixture) {
		f.shard.setLease("k", loadingElsewhere)
		plain := f.get("k")
		_, outer := f.startOuter()
		nested := f.start(outer.ctx, false, "k")
		f.shard.play(func() { f.shard.gapEnd = time.Now().UnixNano() })
		f.shard.set("k", "old")
		plain.want("old")
		f.wantQuery("k").reply("new")
		nested.want("new")
	})
}

func TestNestedBatchDoesNotShareAbsenceThatPrecedesGap(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.shard.setLease("k", loadingElsewhere)
		f.shard.recordGap()
		_, outer := f.startOuter()
		nested := f.start(outer.ctx, true, "k")
		f.shard.play(func() { *f.shard.lease("k") = leaseState{absent: true} })
		f.wantQuery("k").reply("new")
		nested.want("new")
	})
}

func TestRefreshIsNested(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		refresh := startRefresh(f, "outer")
		f.shard.set("k", "old")
		f.shard.recordGap()
		nested := f.start(refresh.ctx, false, "k")
		f.wantQuery("k").reply("new")
		nested.want("new")
	}, refreshing)
}

// startLongOutage stores the value "old" under keys in a full cache, and loses the leader until it is in doubt.
func (f *fixture) startLongOutage(keys ...string) {
	for _, key := range keys {
		f.shard.set(key, "old")
	}
	f.node.isFull.Store(true)
	f.shard.loseLeader()
	sleep(bound)
}

func TestEqualValueRevalidatesEntry(t *testing.T) {
	for name, opts := range map[string][]option{
		"plain":              nil,
		"short RefreshAfter": {func(s *settings) { s.refreshAfter = time.Second }},
	} {
		t.Run(name, func(t *testing.T) {
			runBothKinds(t, func(f *fixture) {
				f.startLongOutage("k")
				sleep(time.Second - 1) // so that rounding takes the most
				for range 50 {
					f.load("k", "old")
					sleep(30 * time.Second)
					f.get("k").want("old")
					f.wantNoQuery()
					sleep(29 * time.Second)
				}
				f.load("k", "new")
			}, opts...)
		})
	}
}

func TestRevalidationLastsForMostOfMaxStaleness(t *testing.T) {
	for _, staleness := range []time.Duration{5 * time.Second, time.Minute, time.Hour} {
		t.Run(staleness.String(), func(t *testing.T) {
			runBothKinds(t, func(f *fixture) {
				f.startLongOutage("k")
				for range 10 {
					sleep(staleness / 2)
					f.load("k", "old")
					sleep(staleness / 2)
					f.get("k").want("old")
					f.wantNoQuery()
				}
			}, bounded(staleness))
		})
	}
}

func TestRevalidationKeepsNoCopy(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.startLongOutage("k")
		f.node.isFull.Store(false)
		f.load("k", "new")
		sleep(local.MaxTTL)
		f.load("k", "old")
		f.get("k").want("old")
		if !f.group.local.IsEmpty() {
			f.t.Error("the node has kept a copy")
		}
	})
}

func TestLaggingReplicaServesRevalidatedEntry(t *testing.T) {
	run(t, func(f *fixture) {
		f.shard.set("k", "old")
		f.shard.inject(faults{outage: 1, lagging: true})
		f.load("k", "old")
		f.get("k").want("old")
	}, partitioned)
}

func TestRevalidationCountsFromStartOfLoad(t *testing.T) {
	run(t, func(f *fixture) {
		f.startLongOutage("k")
		f.getWithin(time.Hour, "k")
		sleep(maxRevalidation)
		f.wantQuery("k").reply("old")
		f.load("k", "new")
	})
}

func TestRevalidationYields(t *testing.T) {
	for name, tt := range map[string]struct {
		option option
		event  func(*fixture)
	}{
		"to a pending invalidation": {tagged, func(f *fixture) { f.shard.inject(faults{outage: 1, pendingKey: "k"}) }},
		"to MaxStaleness":           {bounded(20 * time.Second), func(*fixture) { sleep(20 * time.Second) }},
		"to Linearizable":           {linearizable, func(*fixture) {}},
	} {
		t.Run(name, func(t *testing.T) {
			runBothKinds(t, func(f *fixture) {
				f.startLongOutage("k")
				f.load("k", "old")
				tt.event(f)
				f.load("k", "old")
			}, tt.option)
		})
	}
}

func TestRefreshDuringOutageRevalidates(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.node.isFull.Store(true)
		f.shard.set("k", "old")
		f.shard.loseLeader()
		for range 3 {
			sleep(time.Second)
			f.get("k").want("old")
			f.wantNoQuery()
			sleep(9 * time.Second)
			f.get("k").want("old")
			f.wantQuery("k").reply("old")
		}
		f.shard.heal()
		sleep(refreshCooldown)
		f.get("k").want("old")
		f.wantQuery("k") // only a write extends the TTL
	}, func(s *settings) { s.refreshAfter = 10 * time.Second })
}

func TestRefusedStoreRevalidates(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.node.isFull.Store(true)
		f.setDoubtful("k")
		f.shard.inject(faults{storeErr: errs.ErrSkipped})
		f.load("k", "old")
		f.get("k").want("old")
	})
}
