package fsm

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
)

func checkIn(p command.Process, through int64) op {
	return command.AppendCheckIn(nil, timeout, command.Claim{Process: p, Cluster: 1, Through: through})
}

func checkOut(p command.Process) op {
	return command.AppendCheckIn(nil, timeout, command.Claim{Process: p, Cluster: 1, Final: true})
}

func reportLoss(p command.Process) op {
	return command.AppendReportLoss(nil, timeout, p, command.InvalidationsDropped)
}

// loadedAt stores the value of a load that started at version since, and ended at the given time.
func loadedAt(key string, since uint64, at int64) op {
	dst := command.AppendSetManyIfUnchanged(nil, timeout, sessions, since, since, 0, at, command.TTL{}, 1)
	return command.AppendPair(dst, key, []byte("loaded"), 0, nil)
}

// describeCoverage returns Through and the gaps, in seconds.
func describeCoverage(c *Coverage) string {
	text := fmt.Sprint("through ", c.Through/second)
	for _, g := range c.Gaps {
		text += fmt.Sprintf(", %s %d-%d", g.Process.Member, g.Start/second, g.End/second)
	}
	return text
}

func TestCheckIns(t *testing.T) {
	a, b := process("a", 1), process("b", 2)
	recovered := command.AppendCheckIn(nil, timeout, command.Claim{Process: a, Cluster: 2, Through: 100 * second})
	vanished := command.AppendReportLoss(nil, timeout, b, command.ProcessVanished)
	// a and b have checked in at 10 s, and a again at 20 s. The operations follow at 100 s.
	for name, test := range map[string]struct {
		ops  []op
		want string
	}{
		"the oldest counts":     {[]op{checkIn(a, 90*second)}, "through 10"},
		"all advance":           {[]op{checkIn(a, 90*second), checkIn(b, 80*second)}, "through 80"},
		"a delayed one":         {[]op{checkIn(b, 80*second), checkIn(a, 5*second)}, "through 20"},
		"one from the future":   {[]op{checkIn(a, hour), checkIn(b, hour)}, "through 100"},
		"a check-out":           {[]op{checkOut(b), retireAll(b)}, "through 20"},
		"a new process":         {[]op{checkOut(a), checkOut(b), checkIn(process("c", 3), 0)}, "through 100"},
		"a removed process":     {[]op{retireAll(b), retireAll(b)}, "through 20, b 10-100"},
		"a vanished process":    {[]op{vanished, vanished}, "through 20, b 10-100"},
		"a restarted process":   {[]op{checkIn(process("b", 3), 0)}, "through 20, b 10-100"},
		"a rejoined process":    {[]op{checkIn(process("b2", 2), 15*second), retireAll(b)}, "through 15"},
		"a reported loss":       {[]op{reportLoss(a)}, "through 10, a 20-100"},
		"the loss of a joiner":  {[]op{reportLoss(process("c", 3))}, "through 10, c 100-100"},
		"a recovered cluster":   {[]op{recovered, recovered}, "through 10, a 10-100"},
		"a stranger checks out": {[]op{checkOut(process("c", 3))}, "through 10"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newReplica(t)
			r.do(10*second, checkIn(a, 0), checkIn(b, 0))
			r.do(20*second, checkIn(a, 20*second))
			before := r.hash()
			r.do(100*second, test.ops...)
			restored := restoreReplica(t, snapshotOf(t, r.Machine))
			for _, m := range []*replica{r, restored} {
				if got := describeCoverage(m.Coverage()); got != test.want {
					t.Errorf("got %q, want %q", got, test.want)
				}
			}
			if r.hash() == before || restored.hash() != r.hash() || restored.Coverage().GapEnd != r.Coverage().GapEnd {
				t.Error("the hash or the snapshot does not cover the check-ins")
			}
		})
	}
}

func TestOnlyALongFullStopIsAGap(t *testing.T) {
	for downtime, want := range map[int64]string{60: "through 70", 61: "through 71, a 10-71"} {
		r := newReplica(t)
		r.do(10*second, checkIn(process("a", 1), 0), checkOut(process("a", 1)))
		r.do((10+downtime)*second, checkIn(process("a", 2), 0))
		if got := describeCoverage(r.Coverage()); got != want {
			t.Errorf("after %d s: got %q, want %q", downtime, got, want)
		}
	}
}

func TestCheckInsAreBoundedAndNeedNoMemory(t *testing.T) {
	r := newReplica(t)
	r.apply(second, &command.Decisions{Limit: command.Budget{Member: "n1", Bytes: 1}})
	for i := range uint64(maxCheckIns) {
		expect(t, "check-in", r.do(second, checkIn(process(fmt.Sprint(i), i), 0)), command.Applied, 0)
	}
	expect(t, "one too many", r.do(second, checkIn(process("x", maxCheckIns), 0)), command.TooLarge, 0)
	expect(t, "a renewal", r.do(second, checkIn(process("0", 0), 0)), command.Applied, 0)
}

// The load may have read the row before a commit whose invalidation was lost.
func TestLoadThatSpansAGapIsNotStored(t *testing.T) {
	r := newReplica(t)
	r.do(second, checkIn(process("a", 1), 0), set("other", "v", noTTL))
	tracking, start := r.History.Track(sessions.Name, "k")
	defer tracking.Stop()
	r.do(2*second, retireAll(process("a", 1)))
	if k := r.History.Key(sessions.Name, "k"); k.Changed <= start.Now {
		t.Errorf("the key last changed at version %d, want after %d", k.Changed, start.Now)
	}
	expect(t, "an earlier load", r.do(3*second, loadedAt("k", start.Now, 0)), command.Applied, 1)
	expect(t, "a later load", r.do(3*second, loadedAt("k", r.Version(), 0)), command.Applied, 0)
}

func TestOnlyANewValueLooksNew(t *testing.T) {
	const stored, now = 10 * second, 20 * second
	increment := command.AppendIncrement(nil, timeout, sessions, "k", explicitTTL(hour), 64, 1, nil)
	for name, test := range map[string]struct {
		op   op
		want int64
	}{
		"Set":                    {set("k", "v", noTTL), now},
		"Set with KeepTTL":       {set("k", "v", command.TTL{Keep: true}), stored},
		"Update":                 {setIfVersion("k", 1, "v"), stored},
		"Increment":              {increment, stored},
		"Expire":                 {setTTL("k", hour), stored},
		"a renewal":              {renew(2*hour, 2*hour, "k"), stored},
		"a delayed load":         {loadedAt("k", 1, 15*second), 15 * second},
		"a load from the future": {loadedAt("k", 1, hour), now},
	} {
		r := newReplica(t)
		r.do(stored, increment)
		result := r.do(now, test.op)[0]
		_, v := r.Table(sessions.Name).Lookup(sessions.Type, "k")
		if result.Code != command.Applied || v.Birth() != store.BirthAt(test.want) {
			t.Errorf("%s: code %d and birth %d, want birth %d", name, result.Code, v.Birth().Time(now), test.want)
		}
	}
}

func TestTTLOfALoadedValueCountsFromItsLoad(t *testing.T) {
	const now, ttl = 20 * second, 10 * second
	expiries := map[int64]int64{0: now + ttl, 15 * second: 25 * second, second: 11 * second, hour: now + ttl}
	for at, want := range expiries {
		r := newReplica(t)
		r.do(now, declareTTL(ttl), loadedAt("k", 0, at))
		_, v := r.Table(sessions.Name).Lookup(sessions.Type, "k")
		if v.Expiry() != want {
			t.Errorf("a value that was loaded at %d expires at %d, want %d", at, v.Expiry(), want)
		}
	}
}

// However gaps are merged, an entry that may lack an invalidation is in doubt within the bound.
func TestLostInvalidationIsDoubtedWithinTheBound(t *testing.T) {
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 0))
		r := newReplica(t)
		var gaps []Gap
		now := second
		for origin := range uint64(3 * maxGaps) {
			p := process("a", origin)
			start := now
			r.do(now, checkIn(p, 0))
			now += rng.Int64N(second << rng.IntN(8))
			r.do(now, retireAll(p))
			gaps = append(gaps, Gap{Start: start, End: now})
		}
		c := r.Coverage()
		if len(c.Gaps) != maxGaps {
			t.Fatalf("%d gaps, want %d", len(c.Gaps), maxGaps)
		}
		for i := range 1000 {
			g := gaps[rng.IntN(len(gaps))]
			lost := g.Start + rng.Int64N(g.End-g.Start+1)
			stored := store.BirthAt(lost - rng.Int64N(lost)>>rng.IntN(40)).PastTime(now)
			due := DoubtFrom(fmt.Sprint(i), stored, c.Covered(stored), StalenessBound)
			if !c.PrecedesGap(stored) || due-lost >= int64(StalenessBound) {
				t.Fatalf("seed %d: stored at %d, invalidated at %d, but in doubt only from %d", seed, stored, lost, due)
			}
		}
		if later := c.GapEnd + 1; c.PrecedesGap(later) || c.Covered(later) != c.Through {
			t.Errorf("seed %d: a gap affects an entry that was stored after it", seed)
		}
	}
}

// Merging the new gaps into an old one would make all entries due together.
func TestManySimultaneousGapsStartNoEarlier(t *testing.T) {
	r := newReplica(t)
	r.do(second, reportLoss(process("old", 0)))
	r.do(hour, slices.Repeat([]op{reportLoss(process("new", 1))}, 3*maxGaps)...)
	r.do(hour, checkIn(process("new", 1), 0))
	if got := r.Coverage().Covered(hour / 2); got != hour {
		t.Errorf("an entry between the gaps is covered until %d, want %d", got, hour)
	}
}

func TestDoubtIsSpreadOverTheBound(t *testing.T) {
	const keys = 10_000
	for _, bound := range []time.Duration{StalenessBound, time.Hour, math.MaxInt64} {
		span := min(int64(bound), command.MaxTime/2)
		var buckets [6]int
		for key := range keys {
			buckets[(DoubtFrom(fmt.Sprint(key), 0, command.MaxTime, bound)-command.MaxTime)/(span/6)]++
		}
		if buckets[0]+buckets[1] > 0 || slices.Min(buckets[2:]) < keys/5 {
			t.Errorf("bound %v: the keys are due in its sixths as %v, want none in the first two", bound, buckets)
		}
	}
	if got := DoubtFrom("k", hour, 0, StalenessBound); got != hour+59*second {
		t.Errorf("an entry that is stored during a gap is in doubt after %v, want 59s", time.Duration(got-hour))
	}
}
