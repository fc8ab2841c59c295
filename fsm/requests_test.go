package fsm

import (
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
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

func TestRetainedResults(t *testing.T) {
	m := newReplica(t)
	p := batchOf(5, 1, 1, 1, set("a", "1", command.TTL{}), set("b", "2", command.TTL{}))
	m.apply(1, nil, p)
	if got, ok := m.RetainedResults(5, 1, 2); !ok || got[1].Version != 2 || got[1].Code != command.Applied {
		t.Errorf("RetainedResults() = %v, %v; want a second result Applied at version 2, true", got, ok)
	}
	for _, c := range [][3]uint64{{5, 1, 3}, {5, 3, 1}, {6, 1, 1}} {
		if _, ok := m.RetainedResults(c[0], c[1], int(c[2])); ok {
			t.Errorf("RetainedResults(%v) returned results, want none", c)
		}
	}
}
