package loader

import (
	"context"
	"errors"
	"testing"
	"time"
)

func TestMissIsLoadedAndStored(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		c := f.get("k")
		q := f.wantQuery("k")
		c.wantWaiting()
		q.reply("v")
		c.want("v")
		f.wantStored("k", "v")
		f.get("k").want("v")
	})
}

func TestCallersShareOneLoadPerKey(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		first := f.get("a")
		second := f.get("a")
		other := f.get("b")
		f.wantQuery("a").reply("A")
		first.want("A")
		second.want("A")
		other.wantWaiting()
		f.wantQuery("b").reply("B")
		other.want("B")
		f.wantCount("Shared", &f.counters.Shared, 1)
	})
}

func TestMapsOfDifferentTypesShareNoLoad(t *testing.T) {
	run(t, func(f *fixture) {
		f.get("k")
		f.wantQuery("k")
		f.reopen(func(s *settings) { s.signature = "another type" }).load("k", "v")
	})
}

func TestCallerAfterRemovalOnAnotherNodeStartsNewLoad(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		early := f.get("k")
		old := f.wantQuery("k")
		f.shard.remove("k")
		late := f.get("k")
		old.reply("old")
		early.want("old")
		late.wantWaiting()
		f.wantQuery("k").reply("new")
		late.want("new")
		f.wantStored("k", "new")
	})
}

func TestCallerAfterForgetStartsNewLoad(t *testing.T) {
	for name, forget := range map[string]func(*Group){
		"key": func(g *Group) { g.Forget("m", "k") },
		"map": func(g *Group) { g.ForgetAll("m") },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(f *fixture) {
				f.get("k")
				f.wantQuery("k")
				forget(f.group)
				f.load("k", "new")
			})
		})
	}
}

func TestForgetAffectsNoOtherKeyOrMap(t *testing.T) {
	run(t, func(f *fixture) {
		f.get("k")
		f.group.Forget("m", "other")
		f.group.ForgetAll("other")
		f.load("k", "v") // replies to the query of the first caller
	})
}

// If the leader cannot confirm that the key is unchanged, the map's consistency decides.
func TestUnconfirmedLoadIsSharedWithinMaxStaleness(t *testing.T) {
	bounded := func(d time.Duration) option {
		return func(s *settings) {
			s.guarantee.Bounded = true
			s.guarantee.Staleness = d
		}
	}
	for _, tt := range []struct {
		name        string
		consistency option
		shared      bool
	}{
		{"eventual", func(*settings) {}, true},
		{"within the bound", bounded(3 * time.Second), true},
		{"beyond the bound", bounded(time.Second), false},
		{"linearizable", linearizable, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			run(t, func(f *fixture) {
				f.get("k")
				first := f.wantQuery("k")
				sleep(2 * time.Second)
				f.shard.inject(faults{unresponsive: true})
				c := f.get("k")
				sleep(time.Second)
				if tt.shared {
					first.reply("v")
				} else {
					f.wantQuery("k").reply("v")
				}
				sleep(maxStoreWait)
				c.want("v")
			}, tt.consistency)
		})
	}
}

func TestCallerDoesNotJoinLoadThatMayHang(t *testing.T) {
	run(t, func(f *fixture) {
		f.getWithin(time.Hour, "k")
		f.wantQuery("k")
		sleep(cacheTimeout - 1)
		f.get("k")
		f.wantNoQuery()
		sleep(1)
		f.load("k", "v")
	})
}

func TestCallerDoesNotJoinLoadFromBeforeDataLoss(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		f.get("k")
		f.wantQuery("k")
		f.shard.inject(faults{dataLosses: 1})
		f.load("k", "v")
	})
}

func TestCopyOnReadSharesOnlyValuesThatCanBeCopied(t *testing.T) {
	run(t, func(f *fixture) {
		f.get("k")
		joined := f.get("k")
		f.wantQuery("k").reply("v")
		joined.want("v")
		if original := joined.results["k"].original; original != nil {
			f.t.Errorf("the second caller got the load function's own value %q", original)
		}

		f.get("unencodable")
		joined = f.get("unencodable")
		unencodable := found("first")
		unencodable.Err = errors.New("cannot encode")
		f.wantQuery("unencodable").replyWith(unencodable)
		f.wantQuery("unencodable").reply("second")
		joined.want("second")
	}, func(s *settings) { s.copyOnRead = true })
}

func TestLoadSeesContextValuesUnlessMapRefreshes(t *testing.T) {
	type user struct{}
	ctx := context.WithValue(context.Background(), user{}, "ada")
	run(t, func(f *fixture) {
		f.start(ctx, false, "a")
		if got := f.wantQuery("a").ctx.Value(user{}); got != "ada" {
			f.t.Errorf("the load function sees %v, want the caller's value", got)
		}
		f.reopen(refreshing).start(ctx, false, "b")
		if got := f.wantQuery("b").ctx.Value(user{}); got != nil {
			f.t.Errorf("with RefreshAfter, the load function sees %v, want no value", got)
		}
	})
}
