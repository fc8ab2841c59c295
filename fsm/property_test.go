package fsm

import (
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// history generates a random log.
type history struct {
	*rand.Rand
	model   *model
	origins [4]struct{ low, next uint64 }
	past    []modelBatch // batches that the history may log again
	t       testing.TB
	leader  *Machine // chooses the victims; if nil, all victims are random
	limited bool     // the history has limits of all kinds
}

// newHistory returns a history generator. With an odd seed, the history includes memory and map limits.
func newHistory(seed uint64) *history {
	h := &history{Rand: rand.New(rand.NewPCG(seed, 0)), model: newModel(), limited: seed%2 == 1}
	for i := range h.origins {
		h.origins[i].low, h.origins[i].next = 1, 1
	}
	return h
}

func (h *history) randomLogEntry() modelLogEntry {
	b := modelLogEntry{timestamp: h.timestamp(), wall: h.Int64N(1000) - 500}
	if h.IntN(3) == 0 {
		b.expire = h.IntN(10)
	}
	if h.limited {
		b.budget, b.victims = h.randomBudget(), h.randomVictims()
	}
	for range h.IntN(4) {
		if len(h.past) > 0 && h.IntN(4) == 0 {
			b.batches = append(b.batches, h.past[h.IntN(len(h.past))])
			continue
		}
		p := h.randomBatch()
		if h.IntN(8) > 0 { // otherwise the batch is delayed, and its duplicate is logged first
			b.batches = append(b.batches, p)
		}
		h.past = append(h.past, p)
		if len(h.past) > 20 {
			h.past = slices.Delete(h.past, 0, 1)
		}
	}
	return b
}

// timestamp usually returns a slightly later time, and sometimes the same, an earlier or a much later one.
func (h *history) timestamp() int64 {
	switch h.IntN(20) {
	case 0:
		return h.model.clock
	case 1:
		return max(0, h.model.clock-h.Int64N(second))
	case 2:
		return h.model.clock + h.Int64N(100*second)
	default:
		return h.model.clock + h.Int64N(second/2)
	}
}

func (h *history) randomBatch() modelBatch {
	id := h.IntN(len(h.origins))
	o := &h.origins[id]
	if h.IntN(3) == 0 {
		o.low += h.Uint64N(o.next - o.low + 1)
	}
	switch h.IntN(60) {
	case 0:
		o.next += h.Uint64N(300) // other requests are still in flight
	case 1:
		o.low, o.next = o.next+1e9, o.next+1e9 // many requests have completed
	}
	p := modelBatch{origin: uint64(id), firstPending: o.low, first: o.next,
		base: max(0, h.model.clock-h.Int64N(2*second))}
	for range h.IntN(6) {
		p.requests = append(p.requests, h.randomRequest())
	}
	o.next += uint64(len(p.requests))
	return p
}

func (h *history) randomRequest() request {
	kinds := []command.Kind{command.NoOp, command.Set, command.Set, command.Set, command.SetIfAbsent,
		command.SetIfVersion,
		command.SetIfVersion, command.SetManyIfUnchanged, command.SetMany, command.Delete,
		command.DeleteIfVersion, command.SetTTL, command.SetTTL, command.Increment, command.SetManyIfUnchanged,
		command.Renew, command.Clear, command.Drop, command.Declare, command.Barrier}
	r := request{kind: kinds[h.IntN(len(kinds))]}
	if r.kind == command.NoOp {
		return r
	}
	r.timeout = h.Uint64N(5000)
	if r.kind == command.Barrier {
		return r
	}
	name := h.IntN(3)
	r.target = command.Target{Type: command.MapType(name), Name: []string{"", "a", "b"}[name]}
	if h.IntN(25) == 0 {
		r.target.Type++
	}
	if (r.kind == command.Clear || r.kind == command.Drop) && h.IntN(3) > 0 {
		r.kind = command.Set
	}
	r.target.Declared = r.kind != command.Declare && h.IntN(2) == 0
	r.key, r.value, r.ttl = h.randomKey(), h.randomValue(), h.randomTTL()
	r.ttl.Keep = h.IntN(4) == 0
	switch r.kind {
	case command.Set, command.SetIfAbsent, command.SetIfVersion, command.SetMany, command.SetManyIfUnchanged,
		command.Increment:
		r.ttl.Capped = h.IntN(4) == 0
		if r.target.Format = command.NewFormat(uint8(h.IntN(3))); h.IntN(2) == 0 {
			r.target.Format = r.target.Format.WithSchema(h.Uint32N(2))
		}
	}
	switch r.kind {
	case command.SetIfVersion, command.DeleteIfVersion:
		r.old = h.oldVersion(r)
	case command.SetTTL:
		r.ttl.Explicit = true
	case command.Declare:
		r.options = h.randomOptions()
	case command.SetMany, command.SetManyIfUnchanged:
		r.since = h.randomSince()
		r.old = r.since * h.Uint64N(2)
		r.pairTTLs = map[string]command.PairTTL{h.randomKey(): command.Remove,
			h.randomKey(): command.PairTTL(h.randomTTL().Nanoseconds)}
		for range h.IntN(6) {
			r.pairs = append(r.pairs, [2]string{h.randomKey(), h.randomValue()})
		}
	case command.Renew:
		r.expiry = []int64{0, h.model.clock + h.Int64N(10*second), math.MaxInt64}[h.IntN(3)]
		for range h.IntN(8) {
			r.keys = append(r.keys, h.randomKey())
		}
	case command.Delete:
		for range h.IntN(3) {
			r.keys = append(r.keys, h.randomKey())
		}
	}
	return r
}

// randomSince returns a recent version, or sometimes one that the state has not reached.
func (h *history) randomSince() uint64 {
	if h.IntN(8) == 0 {
		return h.model.version + 1 + h.Uint64N(20)
	}
	return h.model.version - min(h.model.version, h.Uint64N(20))
}

// oldVersion returns an expected version for a conditional write, often the key's current one.
func (h *history) oldVersion(r request) uint64 {
	if mm := h.model.maps[r.target.Name]; mm != nil && h.IntN(3) > 0 {
		return mm.entries[r.key].version
	}
	return h.Uint64N(h.model.version + 2)
}

func (h *history) randomKey() string {
	return []string{"", "a", "b", "c", "d", "e", "f", "g"}[h.IntN(8)]
}

func (h *history) randomValue() string {
	if h.limited && h.IntN(4) == 0 {
		return strings.Repeat("v", h.IntN(1500))
	}
	b := make([]byte, h.IntN(40))
	for i := range b {
		b[i] = byte(h.UintN(256))
	}
	return string(b)
}

func (h *history) randomTTL() command.TTL {
	ns := []int64{0, 1, tick, tick + 1, second, 3 * second, hour, math.MaxInt64 - 1, math.MaxInt64}[h.IntN(9)]
	if ns == second {
		ns += h.Int64N(second)
	}
	return command.TTL{Nanoseconds: ns, Explicit: h.IntN(2) == 0}
}

// Three machines must match the model on random histories. The veteran applies the whole log and chooses
// the victims. The restored machine is periodically rebuilt, so its indexes have a different layout. The
// perturbed machine's eviction policies prefer other entries. After every step the counters match the
// entries, and memory usage is within the limit even in the middle of a log entry.
func TestMachineMatchesModel(t *testing.T) {
	testtier.Standard(t)
	seen := make(map[command.Code]int)
	seeds := testtier.Pick(16, 80)
	for seed := range uint64(seeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { runHistory(t, newHistory(seed), 120, seen) })
	}
	for code := command.Applied; code <= command.TooLarge; code++ {
		if seen[code] < 50*seeds/80 {
			t.Errorf("only %d results with code %d: the histories do not test it", seen[code], code)
		}
	}
}

func runHistory(t *testing.T, h *history, batches int, seen map[command.Code]int) {
	veteran, restored, perturbed := newReplica(t), newReplica(t), newReplica(t)
	h.t, h.leader = t, veteran.Machine
	for i := range batches {
		b := h.randomLogEntry()
		for _, p := range b.batches {
			if p := p.encode(); p.Check() != nil {
				t.Fatalf("batch %d: %v", i, p.Check())
			}
		}
		want := slices.Concat(h.model.apply(b)...)
		for _, r := range want {
			seen[r.Code]++
		}
		for name, m := range map[string]*replica{"veteran": veteran, "restored": restored, "perturbed": perturbed} {
			m.delivered = nil
			if err := m.Apply(uint64(i)+1, b.encode()); err != nil {
				t.Fatalf("batch %d, %s: %v", i, name, err)
			}
			if !reflect.DeepEqual(m.delivered, want) {
				t.Fatalf("batch %d, %s, %+v\nreturned %+v\nwant     %+v", i, name, b, m.delivered, want)
			}
			if err := h.model.check(m.Machine); err != nil {
				t.Fatalf("batch %d, %s, %+v\n%v", i, name, b, err)
			}
			if err := m.invariants(); err != nil {
				t.Fatalf("batch %d, %s, %+v\n%v", i, name, b, err)
			}
		}
		if _, a := veteran.Hash(); a != restored.hash() || a != perturbed.hash() {
			t.Fatalf("batch %d, %+v: equal states have different hashes", i, b)
		}
		if h.IntN(4) == 0 {
			veteran.state.origins.dropExpired(veteran.Clock())
			checkDue(t, h, veteran)
		}
		if h.IntN(10) == 0 {
			deliver := restored.onResults
			restored.Machine = h.model.buildMachine(h.Rand)
			restored.onResults = deliver
		}
		if h.limited && h.IntN(5) == 0 {
			h.perturbPolicies(perturbed.Machine)
		}
	}
}

// checkDue checks that Due finds an entry whose tick has passed, and only such an entry.
func checkDue(t *testing.T, h *history, m *replica) {
	t.Helper()
	now := m.Clock() + h.Int64N(4*second)
	if h.IntN(10) == 0 {
		now = math.MaxInt64 - h.Int64N(2)
	}
	before := m.hash()
	got, want := m.Planner.Due(now), false
	if m.hash() != before {
		t.Fatal("Due changed the state")
	}
	for _, mm := range h.model.maps {
		for _, e := range mm.entries {
			want = want || e.expiry != 0 && (e.expiry-e.expiry%tick <= now-(tick-1) || now == math.MaxInt64)
		}
	}
	if got != want {
		t.Fatalf("at %d: Due returned %v, want %v", now, got, want)
	}
}

// Every difference between two states changes the hash.
func TestHashDetectsEveryDifference(t *testing.T) {
	base := func() *model {
		h := newHistory(7)
		for range 40 {
			h.model.apply(h.randomLogEntry())
		}
		m := h.model
		m.clock += second // later than the deadlines of all results except those added below
		m.dropExpired()
		m.limit, m.budget = 1<<30, command.Budget{Member: "n1", Bytes: 1 << 20}
		m.maps["x"] = &modelMap{
			kind:     3,
			declared: true,
			ttl:      5,
			limits:   limits{100, 1 << 20, command.LRU},
			entries: map[string]modelEntry{
				"k": {version: 2, expiry: m.clock + second, value: "v"}, "l": {version: 3, value: "w"}},
		}
		m.origins[99] = &modelOrigin{firstPending: 5, maxNotAfter: m.clock + 9, rows: map[uint64]modelRow{
			6: {m.clock + 9, command.Result{Code: command.Applied, Version: 3}},
			7: {m.clock + 8, command.Result{Code: command.ConditionFailed}}}}
		return m
	}
	entry := func(change func(*modelEntry)) func(*model) {
		return func(m *model) {
			e := m.maps["x"].entries["k"]
			change(&e)
			m.maps["x"].entries["k"] = e
		}
	}
	row := func(change func(*modelRow)) func(*model) {
		return func(m *model) {
			r := m.origins[99].rows[7]
			change(&r)
			m.origins[99].rows[7] = r
		}
	}
	hashes := map[uint64]string{}
	r := rand.New(rand.NewPCG(1, 1))
	for range 3 { // the hash does not depend on the insertion order
		_, h := base().buildMachine(r).Hash()
		hashes[h] = "nothing"
	}
	if len(hashes) != 1 {
		t.Fatal("the hash depends on the insertion order")
	}
	for name, change := range map[string]func(*model){
		"clock":          func(m *model) { m.clock++ },
		"wall":           func(m *model) { m.wall++ },
		"removal":        func(m *model) { m.recordRemoval("x", "gone", 9) },
		"version":        func(m *model) { m.version++ },
		"entry version":  entry(func(e *modelEntry) { e.version++ }),
		"entry deadline": entry(func(e *modelEntry) { e.expiry++ }),
		"no deadline":    entry(func(e *modelEntry) { e.expiry = 0 }),
		"entry value":    entry(func(e *modelEntry) { e.value = "u" }),
		"longer value":   entry(func(e *modelEntry) { e.value = "v\x00" }),
		"empty value":    entry(func(e *modelEntry) { e.value = "" }),
		"one entry less": func(m *model) { delete(m.maps["x"].entries, "l") },
		"one entry more": func(m *model) { m.maps["x"].entries["m"] = modelEntry{version: 1} },
		"keys swapped":   func(m *model) { e := m.maps["x"].entries; e["k"], e["l"] = e["l"], e["k"] },
		"key and value": func(m *model) {
			e := m.maps["x"].entries
			e["lw"] = modelEntry{version: 3}
			delete(e, "l")
		},
		"kind":            func(m *model) { m.maps["x"].kind++ },
		"declared ttl":    func(m *model) { m.maps["x"].ttl++ },
		"no default ttl":  func(m *model) { m.maps["x"].declared = false },
		"entry limit":     func(m *model) { m.maps["x"].limits.entries++ },
		"byte limit":      func(m *model) { m.maps["x"].limits.bytes++ },
		"limits swapped":  func(m *model) { l := &m.maps["x"].limits; l.entries, l.bytes = l.bytes, l.entries },
		"policy":          func(m *model) { m.maps["x"].limits.policy = command.S3FIFO },
		"no eviction":     func(m *model) { m.maps["x"].limits.policy = command.NoEviction },
		"limit":           func(m *model) { m.limit++ },
		"budget":          func(m *model) { m.budget.Bytes++ },
		"budget's owner":  func(m *model) { m.budget.Member = "n2" },
		"name":            func(m *model) { m.maps["y"] = m.maps["x"]; delete(m.maps, "x") },
		"another map":     func(m *model) { m.maps["y"] = &modelMap{} },
		"map emptied":     func(m *model) { m.maps["x"].entries = nil },
		"origin":          func(m *model) { m.origins[98] = m.origins[99]; delete(m.origins, 99) },
		"first pending":   func(m *model) { m.origins[99].firstPending++ },
		"max notAfter":    func(m *model) { m.origins[99].maxNotAfter++ },
		"result code":     row(func(r *modelRow) { r.result.Code = command.MapMismatch }),
		"result version":  row(func(r *modelRow) { r.result.Version++ }),
		"result notAfter": row(func(r *modelRow) { r.notAfter++ }),
		"one result less": func(m *model) { delete(m.origins[99].rows, 6) },
		"rows swapped":    func(m *model) { o := m.origins[99].rows; o[6], o[7] = o[7], o[6] },
		"other sequence":  func(m *model) { o := m.origins[99].rows; o[8] = o[7]; delete(o, 7) },
	} {
		m := base()
		change(m)
		_, h := m.buildMachine(r).Hash()
		if other, ok := hashes[h]; ok {
			t.Errorf("%s and %s have the same hash", name, other)
		}
		hashes[h] = name
	}
}
