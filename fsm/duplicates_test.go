package fsm

import (
	"errors"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
)

const (
	alice = 0xa11ce
	bob   = 0xb0b
)

// setWithTimeout returns a Set with the given timeout in milliseconds.
func setWithTimeout(timeout uint64, key, value string) op {
	return command.AppendSet(nil, command.Set, timeout, sessions, key, command.TTL{}, []byte(value), nil)
}

// A leader logs alice's batch and crashes before it responds. Alice resends the batch to the next leader,
// which logs it again after a write by bob.
func TestDuplicateBatchIsAppliedOnce(t *testing.T) {
	r := newReplica(t)
	p := batchOf(alice, 1, 1, 0, set("k", "alice", command.TTL{}), setIfAbsent("k", "x"),
		setIfVersion("k", 1, "alice's second"))
	first := append([]command.Result(nil), r.apply(1, nil, p)...)
	r.apply(2, nil, batchOf(bob, 1, 1, 0, set("k", "bob", command.TTL{})))
	again := r.apply(3, nil, p)
	want := []command.Result{{Code: command.Applied, Version: 1}, {Code: command.ConditionFailed, Version: 1},
		{Code: command.Applied, Version: 2}}
	for i := range want {
		if first[i] != want[i] || again[i] != want[i] {
			t.Errorf("operation %d returned %+v, its duplicate %+v, want %+v", i, first[i], again[i], want[i])
		}
	}
	r.expectEntry("k", "bob@3 until 0")
}

// One log entry can contain a batch twice.
func TestDuplicateInSameLogEntryIsAppliedOnce(t *testing.T) {
	r := newReplica(t)
	p := batchOf(alice, 1, 1, 0, set("k", "v", command.TTL{}))
	if got := r.apply(1, nil, p, p); len(got) != 2 || got[0] != got[1] {
		t.Errorf("results = %+v, want two equal results", got)
	}
	r.expectEntry("k", "v@1 until 0")
}

// Alice acknowledges the first result with her next batch. A duplicate of the first batch arrives later.
func TestDuplicateOfAcknowledgedRequestIsRejected(t *testing.T) {
	r := newReplica(t)
	old := batchOf(alice, 1, 1, 0, set("k", "old", command.TTL{}))
	r.apply(1, nil, old)
	r.apply(2, nil, batchOf(alice, 2, 2, 0, set("k", "new", command.TTL{})))
	expect(t, "late duplicate", r.apply(3, nil, old), command.TooLate, 0)
	r.expectEntry("k", "new@2 until 0")
}

// Alice abandons a batch that was never logged, and sends another. A slow connection then delivers the
// first.
func TestAbandonedRequestIsRejected(t *testing.T) {
	r := newReplica(t)
	r.apply(1, nil, batchOf(alice, 2, 2, 0, set("k", "new", command.TTL{})))
	expect(t, "late part", r.apply(2, nil, batchOf(alice, 1, 1, 0, set("k", "old", command.TTL{}))), command.TooLate, 0)
	r.expectEntry("k", "new@1 until 0")
}

// A later batch can reach the log before an earlier one. Both are applied.
func TestBatchesAreAppliedInAnyOrder(t *testing.T) {
	r := newReplica(t)
	expect(t, "later batch", r.apply(1, nil, batchOf(alice, 1, 100, 0, set("b", "2", noTTL))), command.Applied, 1)
	expect(t, "earlier batch", r.apply(2, nil, batchOf(alice, 1, 1, 0, set("a", "1", noTTL))), command.Applied, 2)
	expect(t, "duplicate of the later batch", r.apply(3, nil, batchOf(alice, 1, 100, 0, set("b", "2", command.TTL{}))),
		command.Applied, 1)
}

// A request is applied up to and including its deadline. After the deadline a late request is
// rejected, and so is a duplicate of an applied request.
func TestLateRequestIsRejected(t *testing.T) {
	r := newReplica(t)
	onTime := batchOf(alice, 1, 1, second, setWithTimeout(1000, "k", "on time"))
	expect(t, "at the deadline", r.apply(2*second, nil, onTime), command.Applied, 1)
	expect(t, "duplicate at the deadline", r.apply(2*second, nil, onTime), command.Applied, 1)
	late := batchOf(alice, 1, 2, second, setWithTimeout(1000, "k", "late"))
	expect(t, "after the deadline", r.apply(2*second+1, nil, late), command.TooLate, 0)
	expect(t, "duplicate after the deadline", r.apply(2*second+1, nil, onTime), command.TooLate, 0)
	r.expectEntry("k", "on time@1 until 0")
}

// After a leader change, a timestamp can be older than the applied clock, which takes precedence.
func TestClockNeverGoesBack(t *testing.T) {
	r := newReplica(t)
	r.apply(5*second, nil)
	expect(t, "expired by the clock", r.apply(second, nil, batchOf(alice, 1, 1, 0, setWithTimeout(2000, "k", "v"))),
		command.TooLate, 0)
	if r.Clock() != 5*second {
		t.Errorf("Clock() = %d, want 5s", r.Clock())
	}
}

// The number of pending requests grows from one to the maximum. The machine keeps all results
// until the origin acknowledges them.
func TestResultWindowGrows(t *testing.T) {
	r := newReplica(t)
	sequence := uint64(1)
	for sequence < command.MaxWindow {
		n := min(sequence, 4096, command.MaxWindow-sequence)
		ops := make([]op, n)
		for i := range ops {
			ops[i] = set("k", "v", command.TTL{})
		}
		r.apply(1, nil, batchOf(alice, 1, sequence, 0, ops...))
		sequence += n
	}
	for _, s := range []uint64{1, 2, 63, 64, 65, 4096, 4097, command.MaxWindow - 1} {
		expect(t, "duplicate of an old request", r.apply(2, nil, batchOf(alice, 1, s, 0, set("k", "v", command.TTL{}))),
			command.Applied, s)
	}
	if err := r.invariants(); err != nil {
		t.Error(err)
	}
	next := uint64(command.MaxWindow)
	expect(t, "after all acknowledgements", r.apply(3, nil, batchOf(alice, next, next, 0, set("k", "v", noTTL))),
		command.Applied, next)
	expect(t, "duplicate of an acknowledged request",
		r.apply(3, nil, batchOf(alice, 1, next-1, 0, set("k", "v", command.TTL{}))), command.TooLate, 0)
}

// An expired origin does not count as state, whether or not the machine has deleted it. The
// machine deletes it when a new origin appears.
func TestExpiredOriginDoesNotChangeHash(t *testing.T) {
	seen, unseen := newReplica(t), newReplica(t)
	for _, r := range []*replica{seen, unseen} {
		r.apply(0, nil, batchOf(alice, 1, 1, 0, setWithTimeout(1000, "a", "1")),
			batchOf(bob, 1, 1, 0, setWithTimeout(5000, "b", "1")))
		r.apply(3*second, nil)
	}
	seen.state.origins.dropExpired(seen.Clock())
	if len(seen.state.origins) != 1 || len(unseen.state.origins) != 2 {
		t.Fatalf("%d and %d origins, want 1 and 2", len(seen.state.origins), len(unseen.state.origins))
	}
	if seen.hash() != unseen.hash() {
		t.Error("the hash includes an expired origin")
	}
	// Alice returns, with a lower sequence number than before.
	for _, r := range []*replica{seen, unseen} {
		expect(t, "new request of alice", r.apply(3*second, nil,
			batchOf(alice, 0, 1, 3*second, setWithTimeout(1, "a", "2"))), command.Applied, 3)
	}
	if seen.hash() != unseen.hash() {
		t.Error("a returning origin has stored old state")
	}
	unseen.apply(10*second, nil, batchOf(99, 1, 1, 10*second, barrier()))
	if len(unseen.state.origins) != 1 {
		t.Errorf("%d origins, want only the new one", len(unseen.state.origins))
	}
}

// A result whose deadline has passed is not part of the state, even while its origin still exists.
// A restored node does not have the result, so no node may return it.
func TestExpiredResultIsNotReturned(t *testing.T) {
	r := newReplica(t)
	old := batchOf(alice, 1, 1, 0, setWithTimeout(1000, "a", "1"))
	r.apply(0, nil, old, batchOf(alice, 1, 2, 0, setWithTimeout(60_000, "b", "1")))
	before := r.hash()
	r.apply(2*second, nil)
	if r.hash() == before {
		t.Error("the hash does not include the clock")
	}
	expect(t, "duplicate after its deadline", r.apply(2*second, nil, old), command.TooLate, 0)
	expect(t, "duplicate before its deadline", r.apply(2*second, nil,
		batchOf(alice, 1, 2, 0, setWithTimeout(60_000, "b", "1"))), command.Applied, 2)
}

// NoOp and Barrier consume a sequence number, but the machine does not store their results.
func TestBarrierResultsAreNotStored(t *testing.T) {
	r := newReplica(t)
	got := r.apply(1, nil, batchOf(alice, 1, 1, 0, barrier(), command.AppendNoOp(nil), set("k", "v", command.TTL{})))
	if len(got) != 3 || got[0].Code != command.Applied || got[1].Code != command.Applied || got[2].Version != 1 {
		t.Errorf("results = %+v, want two Applied and then version 1", got)
	}
	stored := 0
	r.state.origins[alice].eachLiveRow(r.Clock(), func(row) { stored++ })
	if stored != 1 {
		t.Errorf("%d results are stored, want 1", stored)
	}
}

// A batch with a wrong operation count must not write beyond the result table.
func TestWrongOperationCountIsAnError(t *testing.T) {
	for _, count := range []int{0, 1, 3} {
		p := batchOf(alice, 1, 1, 0, barrier(), barrier())
		p.Count = count
		if err := New(nil).Apply(1, entryOf(0, 0, nil, p)); !errors.Is(err, command.ErrMalformed) {
			t.Errorf("Apply of two operations with count %d = %v, want ErrMalformed", count, err)
		}
	}
}

func TestDeliverReceivesOriginAndSequence(t *testing.T) {
	type delivery struct {
		origin, first uint64
		n             int
		stamp         int64
	}
	var got []delivery
	m := New(func(origin, first uint64, results []command.Result, timestamp int64) {
		got = append(got, delivery{origin, first, len(results), timestamp})
	})
	entry := entryOf(7, 0, nil, batchOf(alice, 1, 5, 0, barrier(), barrier()), batchOf(bob, 2, 3, 0, barrier()))
	if err := m.Apply(12, entry); err != nil {
		t.Fatal(err)
	}
	if len(got) != 2 || got[0] != (delivery{alice, 5, 2, 7}) || got[1] != (delivery{bob, 3, 1, 7}) {
		t.Errorf("deliveries = %+v, want one for alice and then one for bob", got)
	}
	if m.Index() != 12 {
		t.Errorf("Index() = %d, want 12", m.Index())
	}
}

func TestMalformedEntryIsAnError(t *testing.T) {
	valid := entryOf(1, 0, nil, batchOf(alice, 1, 1, 0, barrier()))
	for name, entry := range map[string][]byte{
		"format":     append([]byte{protocol.First - 1}, valid[1:]...),
		"empty":      nil,
		"truncated":  valid[:len(valid)-1],
		"more bytes": append(append([]byte(nil), valid...), 0),
		"operation":  entryOf(1, 0, nil, batchOf(alice, 1, 1, 0, op{200, 0})),
	} {
		m := New(nil)
		if err := m.Apply(5, entry); !errors.Is(err, command.ErrMalformed) {
			t.Errorf("%s: Apply() = %v, want ErrMalformed", name, err)
		}
		if m.Index() != 0 {
			t.Errorf("%s: the log entry counts as applied", name)
		}
	}
}
