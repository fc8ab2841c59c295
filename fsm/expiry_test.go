package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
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
		if at, ok := r.NextDue(); !ok || at > now {
			return rounds
		}
		if !r.Due(now) {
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
			if n := r.Account().Entries; n != 0 || r.Expirations() != uint64(c.entries) {
				t.Errorf("%d entries are left, %d expired; want all expired", n, r.Expirations())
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
			if r.HasExpiringEntries() {
				t.Error("the expiry index is not empty")
			}
		})
	}
}

func TestEarliestEntriesExpireFirst(t *testing.T) {
	testtier.Standard(t)
	const entries = 3 * maxSlotEntries
	for limit := range 7 {
		r, random := newReplica(t), rand.New(rand.NewPCG(7, uint64(limit)))
		fill(r, entries, func(int) int64 { return 1 + random.Int64N(entries/2) })
		var expiries []expiryKey
		r.Table(sessions.Name).Walk(func(e *Entry, _ *Value) bool {
			expiries = append(expiries, e.expiryKey())
			return true
		})
		slices.SortFunc(expiries, expiryKey.compare)
		r.apply(second, &command.Decisions{Expire: limit})
		expiries = expiries[limit:]
		if n := r.Account().Entries; n != len(expiries) {
			t.Fatalf("%d entries are left, want %d", n, len(expiries))
		}
		r.Table(sessions.Name).Walk(func(e *Entry, _ *Value) bool {
			if e.expiryKey().before(expiries[0]) {
				t.Errorf("entry with key %v remains, although the later %v was removed", e.expiryKey(), expiries[0])
			}
			return true
		})
	}
}

func TestDueWaitsUntilTickHasPassed(t *testing.T) {
	r := newReplica(t)
	r.do(0, set("k", "v", explicitTTL(1)))
	if !r.HasExpiringEntries() {
		t.Error("HasExpiringEntries returned false")
	}
	if r.Due(tick - 2) {
		t.Error("due before its tick has passed")
	}
	if !r.Due(tick - 1) {
		t.Error("not due after its tick")
	}
}

// An entry whose expiry was extended is rescheduled when its old slot becomes due, and Due does not report
// it.
func TestDueReschedulesExtendedEntries(t *testing.T) {
	r := newReplica(t)
	fill(r, 100, func(i int) int64 { return 1 + int64(i)*tick })
	fill(r, 100, func(int) int64 { return hour })
	if r.Due(100 * second) {
		t.Error("Due found an expired entry, want none")
	}
	if slots := len(r.Table(sessions.Name).state.Load().entries.expiries.slots); slots != 1 {
		t.Errorf("got %d slots for a single expiry time, want 1", slots)
	}
	if rounds := expireDue(r, 2*hour); len(rounds) != 1 || rounds[0] != 100 {
		t.Errorf("entries removed per round = %v, want [100]", rounds)
	}
}

// A leader that sleeps until NextDue misses no expired entry, and has at most one spurious wakeup per slot.
func TestNothingIsDueBeforeNextDue(t *testing.T) {
	r := newReplica(t)
	if _, ok := r.NextDue(); ok {
		t.Error("NextDue of an empty machine returned true")
	}
	fill(r, 300, func(i int) int64 { return 1 + int64(i%7)*tick*3/2 })
	// The index notices these extensions only when the old slots become due.
	fill(r, 100, func(int) int64 { return 20 * tick })
	r.do(0, command.AppendSet(nil, command.Set, timeout, command.Target{Name: "other"}, "k", explicitTTL(5*tick), nil,
		nil))
	idle := 0
	for now := int64(0); r.HasExpiringEntries(); {
		at, ok := r.NextDue()
		if !ok {
			t.Fatal("NextDue returned false although entries have an expiry")
		}
		if at > now && r.Due(at-1) {
			t.Fatalf("Due found an expired entry before NextDue, %d", at)
		}
		if r.Due(at) {
			r.apply(at, &command.Decisions{Expire: maxExpired})
		} else if idle++; idle > 20 {
			t.Fatalf("NextDue returned %d with nothing due too often", at)
		}
		now = at
	}
	if n := r.Account().Entries; n != 0 {
		t.Errorf("%d entries are left, want 0", n)
	}
	r.do(0, set("k", "v", explicitTTL(hour)))
	r.do(0, set("k", "v", noTTL))
	if _, ok := r.NextDue(); ok {
		t.Error("NextDue returned true after the expiry was removed")
	}
}

// An entry whose expiry was removed no longer counts as expiring, and never expires. It leaves the expiry
// index when its slot becomes due.
func TestEntryWithRemovedExpiryNeverExpires(t *testing.T) {
	r, follower := newReplica(t), newReplica(t)
	index := func(r *replica) *expiryIndex { return &r.Table(sessions.Name).state.Load().entries.expiries }
	for _, m := range []*replica{r, follower} {
		fill(m, 100, func(i int) int64 { return 1 + int64(i)*tick })
		fill(m, 100, func(int) int64 { return 0 })
		if m.HasExpiringEntries() || index(m).entryCount != 100 {
			t.Errorf("HasExpiringEntries: %v; %d entries in slots, want 100", m.HasExpiringEntries(),
				index(m).entryCount)
		}
	}
	if r.Due(100*second) || len(index(r).slots) != 0 {
		t.Errorf("an entry is due, or some of %d slots are left", len(index(r).slots))
	}
	// Three entries get an expiry again, in a new slot or in the one that they still occupy.
	for _, m := range []*replica{r, follower} {
		m.do(0, set("key50", "v", explicitTTL(second)), set("key51", "v", explicitTTL(hour)),
			set("key52", "v", explicitTTL(hour)))
		m.do(0, set("key52", "v", noTTL))
		if !m.HasExpiringEntries() {
			t.Error("HasExpiringEntries returned false")
		}
	}
	if !r.Due(2 * second) {
		t.Fatal("nothing is due")
	}
	for _, m := range []*replica{r, follower} {
		m.apply(2*second, &command.Decisions{Expire: 9})
		m.expectEntry("key50", "nothing")
		if n := m.Account().Entries; n != 99 || m.Expirations() != 1 {
			t.Errorf("%d entries are left, %d expired; want 99 and 1", n, m.Expirations())
		}
	}
	m := follower // the follower has not called Due, so its index still has the old slots
	if rounds := expireDue(m, 2*hour); len(rounds) != 1 || m.HasExpiringEntries() || index(m).entryCount != 0 {
		t.Errorf("rounds = %v, HasExpiringEntries() = %v, %d entries in slots; want 1 round, false, 0",
			rounds, m.HasExpiringEntries(), index(m).entryCount)
	}
	m.expectEntry("key51", "nothing")
	m.expectEntry("key52", "v@204 until 0")
}

// Between two log entries, the index reschedules a bounded number of entries, so that it does not block
// writes for long. The next call continues the work, on the leader as on followers.
func TestIndexReschedulesBoundedNumber(t *testing.T) {
	testtier.Standard(t)
	const entries = 5 * maxSortedPerLogEntry
	r := newReplica(t)
	fill(r, entries, func(i int) int64 { return second + int64(i) })
	fill(r, entries, func(i int) int64 { return int64(i%2) * hour })
	r.do(0, set("last", "v", explicitTTL(2*second)))
	index := &r.Table(sessions.Name).state.Load().entries.expiries
	pending := func() (n int) {
		for _, s := range index.slots {
			if s.first.expiry < 2*second {
				n += s.size()
			}
		}
		return n
	}
	for n := 1; pending() > 0; n++ {
		before := pending()
		if n%2 == 0 {
			r.apply(10*second, nil)
		} else if r.Due(10*second) && pending() > 0 {
			t.Fatal("Due found the last entry before it had moved the others")
		}
		if moved := before - pending(); moved == 0 || moved > maxSortedPerLogEntry+maxSlotEntries {
			t.Fatalf("step %d moved %d entries, want 1 to %d", n, moved, maxSortedPerLogEntry+maxSlotEntries)
		}
	}
	if !r.Due(10 * second) {
		t.Fatal("Due did not find the last entry")
	}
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

// TTLs of a year that are overwritten, deleted or cleared leave no slots behind.
func TestExpirySlotsAreFreed(t *testing.T) {
	r := newReplica(t)
	index := func() *expiryIndex { return &r.Table(sessions.Name).state.Load().entries.expiries }
	for i := range int64(2000) {
		year := (8760*hour - i*second) // earlier each time, so that the entry must change slots immediately
		switch i % 4 {
		case 0:
			r.do(i, set("a", "v", explicitTTL(year)))
		case 1:
			r.do(i, setMany(explicitTTL(year), "a", "1", "b", "2"))
		case 2:
			r.do(i, setTTL("a", year), del("b"))
		case 3:
			r.do(i, set("b", "v", noTTL))
		}
		if n := len(index().slots); n > 2 {
			t.Fatalf("got %d slots for two keys, want at most 2", n)
		}
	}
	r.do(3000, setMany(explicitTTL(hour), "a", "1", "b", "2", "c", "3"), set("a", "v", noTTL),
		deleteIfVersion("b", 2001), del("c"))
	if err := r.invariants(); err != nil {
		t.Fatal(err)
	}
	r.do(3000, del("b"))
	if r.HasExpiringEntries() || len(index().slots) > 1 {
		t.Error("the index contains more than one leftover slot")
	}
	r.do(3000, del("a"))
	if len(index().slots) != 0 {
		t.Error("the expiry index is not empty")
	}
	r.do(3000, set("k", "v", explicitTTL(hour)), clearMap())
	if r.HasExpiringEntries() {
		t.Error("a cleared map has expiring entries")
	}
}

// Expiry times that are spread over a week share slots. Entries in a shared slot do not expire early.
func TestDistantExpiriesShareSlots(t *testing.T) {
	testtier.Long(t)
	const entries, week = 20_000, 7 * 24 * hour
	r := newReplica(t)
	fill(r, entries, func(i int) int64 { return second + int64(i)*(week/entries) })
	n := len(r.Table(sessions.Name).state.Load().entries.expiries.slots)
	if n > entries/entriesPerExactSlot+24<<octaveBits {
		t.Errorf("too many slots: %d for %d entries", n, entries)
	}
	for now := int64(0); now < week+hour; now += hour {
		expireDue(r, now)
		left := 0
		for i := range int64(entries) {
			if second+i*(week/entries) > now {
				left = int(entries - i)
				break
			}
		}
		if n := r.Account().Entries; n < left || n > left+1 {
			t.Fatalf("%d entries are left after %d hours, want %d", n, now/hour, left)
		}
		if err := r.invariants(); err != nil {
			t.Fatal(err)
		}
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
	veteranIndex := &veteran.Table(sessions.Name).state.Load().entries.expiries
	restoredIndex := &restored.Table(sessions.Name).state.Load().entries.expiries
	if len(veteranIndex.slots) == len(restoredIndex.slots) {
		t.Error("both indexes have the same number of slots: this test needs different layouts")
	}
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
	if !r.Due(2 * second) {
		t.Fatal("nothing is due")
	}
	r.do(second/2, setTTL("a", hour))
	r.apply(2*second, &command.Decisions{Expire: 10})
	r.expectEntry("a", "v@1 until 3600500000000")
	r.expectEntry("b", "nothing")
	r.expectEntry("c", "v@3 until 0")
}
