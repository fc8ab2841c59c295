package fsm

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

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

// applySeconds applies the log entries from first to last, which are one second apart.
func applySeconds(t *testing.T, m *Machine, first, last uint64) {
	t.Helper()
	for index := first; index <= last; index++ {
		must(t, m.Apply(index, entryOf(int64(index)*second, 0, new(command.Decisions))))
	}
}

func TestLaggingReplicaSharesCheckpoint(t *testing.T) {
	const maxLag = 12 // seconds
	ahead, behind := New(nil), New(nil)
	applySeconds(t, ahead, 1, 4+maxLag)
	applySeconds(t, behind, 1, 4)
	for index := uint64(5); index < 50; index++ {
		applySeconds(t, ahead, index+maxLag, index+maxLag)
		applySeconds(t, behind, index, index)
		a, b := ahead.Checkpoints(), behind.Checkpoints()
		shared := slices.ContainsFunc(a, func(c Checkpoint) bool { return slices.Contains(b, c) })
		if len(a) > MaxCheckpoints || !shared {
			t.Fatalf("the checkpoints are %v and %v, want at most %d with one in common", a, b, MaxCheckpoints)
		}
	}
}

func TestLogChecksumsDifferAfterDifferentLogs(t *testing.T) {
	entry, other := entryOf(1, 0, new(command.Decisions)), entryOf(1, 1, new(command.Decisions))
	logs := map[string][3][]byte{
		"original":        {entry, nil, nil},
		"different entry": {other, nil, nil},
		"different index": {nil, entry, nil},
		"extra entry":     {entry, entry, nil},
		"missing entry":   {nil, nil, nil},
	}
	seen := make(map[Checkpoint]string)
	for name, log := range logs {
		m := New(nil)
		for i, e := range log {
			if e != nil {
				must(t, m.Apply(uint64(i+1), e))
			}
		}
		applySeconds(t, m, 4, 100)
		last := m.Checkpoints()[0]
		if same, ok := seen[last]; ok {
			t.Errorf("the logs %q and %q both end with %v", name, same, last)
		}
		seen[last] = name
	}
}

func TestSnapshotCarriesLogChecksum(t *testing.T) {
	leader := New(nil)
	applySeconds(t, leader, 1, 30)
	follower, err := restoreMachine(snapshotOf(t, leader))
	must(t, err)
	if got, want := follower.Checkpoints(), leader.Checkpoints()[:1]; !slices.Equal(got, want) {
		t.Errorf("after the snapshot, the checkpoints are %v, want %v", got, want)
	}
	applySeconds(t, leader, 31, 50)
	applySeconds(t, follower, 31, 50)
	if got, want := follower.Checkpoints(), leader.Checkpoints(); !slices.Equal(got, want) {
		t.Errorf("after more entries, the checkpoints are %v, want %v", got, want)
	}
	follower.Reset()
	if len(follower.Checkpoints()) > 0 {
		t.Errorf("after a reset, the checkpoints are %v, want none", follower.Checkpoints())
	}
}

func TestLogChecksumDoesNotAllocate(t *testing.T) {
	c, entry := new(logChecksum), make([]byte, 1000)
	if n := testing.AllocsPerRun(100, func() { c.add(1, entry, 0, checkpointInterval) }); n > 0 {
		t.Errorf("adding an entry allocates %v times, want 0", n)
	}
}
