package fsm

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// maxExpired is the approximate number of entries that one expire command removes.
const maxExpired = 4096

// fill writes n keys, each with its own version.
func fill(r *replica, n int, ttl func(i int) int64) {
	r.t.Helper()
	var ops []op
	for i := range n {
		ops = append(ops, set(fmt.Sprint("key", i), "v", explicitTTL(ttl(i))))
		if len(ops) == maxExpired || i == n-1 {
			r.do(0, ops...)
			ops = ops[:0]
		}
	}
}

// expireDue removes all expired entries as a leader does. It returns the number of removed entries
// per round.
func expireDue(r *replica, now int64) (rounds []int) {
	r.t.Helper()
	for {
		if at, ok := r.Planner.NextDue(); !ok || at > now {
			return rounds
		}
		if !r.Planner.Due(now) {
			continue // the index is still sorting
		}
		before := r.Account().Entries
		r.apply(now, &command.Decisions{Expire: maxExpired})
		after := r.Account().Entries
		if before == after {
			r.t.Fatalf("at %d, an entry was due, and none was removed", now)
		}
		rounds = append(rounds, before-after)
	}
}

func TestExpiryRemovesLimitedNumber(t *testing.T) {
	testtier.Standard(t)
	random := rand.New(rand.NewPCG(1, 2))
	for name, c := range map[string]struct {
		entries int
		ttl     func(i int) int64
		rounds  int
	}{
		"100,000 at the same time":         {100_000, func(int) int64 { return second }, 25},
		"100,000 within one second":        {100_000, func(int) int64 { return second + random.Int64N(second) }, 25},
		"100,000 within a microsecond":     {100_000, func(int) int64 { return second + random.Int64N(1000) }, 25},
		"20,000 of one slot, in order":     {20_000, func(i int) int64 { return second + int64(i) }, 5},
		"20,000 of one slot, backwards":    {20_000, func(i int) int64 { return second + 20_000 - int64(i) }, 5},
		"one in every slot for 20 minutes": {5000, func(i int) int64 { return second + int64(i)*tick }, 2},
		"three in every slot":              {9000, func(i int) int64 { return second + int64(i/3)*tick }, 3},
		"the maximum for one round":        {maxExpired, func(int) int64 { return second }, 1},
		"one more than the maximum":        {maxExpired + 1, func(int) int64 { return second }, 2},
	} {
		t.Run(name, func(t *testing.T) {
			if c.entries > 20_000 {
				testtier.Long(t)
			}
			r := newReplica(t)
			fill(r, c.entries, c.ttl)
			if n := r.Account().Entries; n != c.entries {
				t.Fatalf("got %d entries after filling, want %d", n, c.entries)
			}
			rounds := expireDue(r, 5000*second)
			if n := r.Account().Entries; n != 0 || r.Account().Expirations != uint64(c.entries) {
				t.Errorf("%d entries are left, %d expired; want all expired", n, r.Account().Expirations)
			}
			if len(rounds) > c.rounds {
				t.Errorf("%d rounds, want %d", len(rounds), c.rounds)
			}
			for i, n := range rounds {
				if n > maxExpired || n < maxExpired && i < len(rounds)-1 {
					t.Errorf("round %d of %d removed %d entries, want %d (fewer in the last round)",
						i, len(rounds), n, maxExpired)
				}
			}
			if r.Planner.HasExpiringEntries() {
				t.Error("the expiry index is not empty")
			}
		})
	}
}

func TestDueWaitsUntilTickHasPassed(t *testing.T) {
	r := newReplica(t)
	r.do(0, set("k", "v", explicitTTL(1)))
	if !r.Planner.HasExpiringEntries() {
		t.Error("HasExpiringEntries returned false")
	}
	if r.Planner.Due(tick - 2) {
		t.Error("due before its tick has passed")
	}
	if !r.Planner.Due(tick - 1) {
		t.Error("not due after its tick")
	}
}

// A leader that sleeps until NextDue misses no expired entry, and has at most one spurious wakeup per slot.
func TestNothingIsDueBeforeNextDue(t *testing.T) {
	r := newReplica(t)
	if _, ok := r.Planner.NextDue(); ok {
		t.Error("NextDue of an empty machine returned true")
	}
	fill(r, 300, func(i int) int64 { return 1 + int64(i%7)*tick*3/2 })
	// The index notices these extensions only when the old slots become due.
	fill(r, 100, func(int) int64 { return 20 * tick })
	r.do(0, command.AppendSet(nil, command.Set, timeout, command.Target{Name: "other"}, "k", explicitTTL(5*tick), nil,
		nil))
	idle := 0
	for now := int64(0); r.Planner.HasExpiringEntries(); {
		at, ok := r.Planner.NextDue()
		if !ok {
			t.Fatal("NextDue returned false although entries have an expiry")
		}
		if at > now && r.Planner.Due(at-1) {
			t.Fatalf("Due found an expired entry before NextDue, %d", at)
		}
		if r.Planner.Due(at) {
			r.apply(at, &command.Decisions{Expire: maxExpired})
		} else {
			idle++
		}
		if idle > 20 {
			t.Fatalf("NextDue returned %d with nothing due too often", at)
		}
		now = at
	}
	if n := r.Account().Entries; n != 0 {
		t.Errorf("%d entries are left, want 0", n)
	}
	r.do(0, set("k", "v", explicitTTL(hour)))
	r.do(0, set("k", "v", noTTL))
	if _, ok := r.Planner.NextDue(); ok {
		t.Error("NextDue returned true after the expiry was removed")
	}
}

// An entry whose expiry was removed no longer counts as expiring, and never expires.
func TestEntryWithRemovedExpiryNeverExpires(t *testing.T) {
	r, follower := newReplica(t), newReplica(t)
	for _, m := range []*replica{r, follower} {
		fill(m, 100, func(i int) int64 { return 1 + int64(i)*tick })
		fill(m, 100, func(int) int64 { return 0 })
		if m.Planner.HasExpiringEntries() {
			t.Error("HasExpiringEntries returned true")
		}
	}
	if r.Planner.Due(100 * second) {
		t.Error("an entry is due")
	}
	// Three entries get an expiry again, in a new slot or in the one that they still occupy.
	for _, m := range []*replica{r, follower} {
		m.do(0, set("key50", "v", explicitTTL(second)), set("key51", "v", explicitTTL(hour)),
			set("key52", "v", explicitTTL(hour)))
		m.do(0, set("key52", "v", noTTL))
		if !m.Planner.HasExpiringEntries() {
			t.Error("HasExpiringEntries returned false")
		}
	}
	if !r.Planner.Due(2 * second) {
		t.Fatal("nothing is due")
	}
	for _, m := range []*replica{r, follower} {
		m.apply(2*second, &command.Decisions{Expire: 9})
		m.expectEntry("key50", "nothing")
		if n := m.Account().Entries; n != 99 || m.Account().Expirations != 1 {
			t.Errorf("%d entries are left, %d expired; want 99 and 1", n, m.Account().Expirations)
		}
	}
	m := follower // the follower has not called Due, so its index still has the old slots
	if rounds := expireDue(m, 2*hour); len(rounds) != 1 || m.Planner.HasExpiringEntries() {
		t.Errorf("rounds = %v, HasExpiringEntries() = %v; want 1 round, false", rounds, m.Planner.HasExpiringEntries())
	}
	m.expectEntry("key51", "nothing")
	m.expectEntry("key52", "v@204 until 0")
}

func TestEarliestEntryOfAllMapsExpiresFirst(t *testing.T) {
	r := newReplica(t)
	for i := range int64(5) {
		m := command.Target{Name: fmt.Sprint("map", i)}
		r.do(0, command.AppendSet(nil, command.Set, timeout, m, "k", explicitTTL((5-i)*second), nil, nil))
	}
	r.apply(10*second, &command.Decisions{Expire: 1})
	if n := r.Table("map4").Len(); n != 0 {
		t.Error("the earliest entry did not expire first")
	}
	if n := r.Account().Entries; n != 4 {
		t.Errorf("%d entries are left, want 4", n)
	}
}

// Two nodes whose expiry indexes have different layouts remove the same entries at the same points in the
// log.
func TestExpiryDoesNotDependOnSlotLayout(t *testing.T) {
	testtier.Standard(t)
	random := rand.New(rand.NewPCG(5, 6))
	veteran := newReplica(t)
	history := newModel()
	apply := func(b modelLogEntry, machines ...*replica) {
		t.Helper()
		history.apply(b)
		for _, m := range machines {
			if err := m.Apply(m.Index()+1, b.encode()); err != nil {
				t.Fatal(err)
			}
		}
	}
	for round := range 20 { // overwrite the keys, mostly with later expiries, so that they stay in old slots
		p := modelBatch{origin: uint64(round), firstPending: 1, first: 1}
		for range 300 {
			ttl := explicitTTL(1 + int64(round)*second + random.Int64N(10*second))
			if random.IntN(4) == 0 && round < 8 {
				ttl = noTTL
			}
			p.requests = append(p.requests, request{kind: command.Set, timeout: 1, target: sessions,
				key: fmt.Sprint(random.IntN(400)), ttl: ttl})
		}
		apply(modelLogEntry{batches: []modelBatch{p}}, veteran)
	}
	restored := newReplica(t)
	restored.Machine = history.buildMachine(random)
	for now := int64(0); veteran.Account().Entries > 0; now += second / 2 {
		apply(modelLogEntry{timestamp: now, expire: 20}, veteran, restored)
		for name, m := range map[string]*replica{"veteran": veteran, "restored": restored} {
			if err := history.check(m.Machine); err != nil {
				t.Fatalf("%s at %d: %v", name, now, err)
			}
			if err := m.invariants(); err != nil {
				t.Fatalf("%s at %d: %v", name, now, err)
			}
		}
		if veteran.hash() != restored.hash() {
			t.Fatal("hashes differ")
		}
	}
}

// An expire command does not name entries. An entry whose expiry is extended before the command
// is applied survives.
func TestExtendedDeadlineSurvivesPendingExpire(t *testing.T) {
	r := newReplica(t)
	r.do(0, set("a", "v", explicitTTL(second)), set("b", "v", explicitTTL(second)), set("c", "v", noTTL))
	if !r.Planner.Due(2 * second) {
		t.Fatal("nothing is due")
	}
	r.do(second/2, setTTL("a", hour))
	r.apply(2*second, &command.Decisions{Expire: 10})
	r.expectEntry("a", "v@1 until 3600500000000")
	r.expectEntry("b", "nothing")
	r.expectEntry("c", "v@3 until 0")
}

// Each log entry sorts a part of the expiry index, so that a follower that becomes the leader has little left to do.
func TestLogEntriesSortTheExpiryIndex(t *testing.T) {
	testtier.Standard(t)
	const entries = 10 * maxExpired
	r := newReplica(t)
	fill(r, entries, func(i int) int64 { return second + int64(i) })
	fill(r, entries, func(int) int64 { return hour })
	r.do(0, set("last", "v", explicitTTL(2*second)))
	if r.Planner.Due(10 * second) {
		t.Fatal("Due found the last entry before it had moved the others")
	}
	for range entries / maxExpired {
		r.apply(10*second, nil)
	}
	if !r.Planner.Due(10 * second) {
		t.Error("Due did not find the last entry")
	}
}
