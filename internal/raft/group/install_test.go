package group

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/memory"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
	"github.com/inelpandzic/imdgo/snapshot"
)

// installFixture is a state machine that is about to receive a snapshot. Its log holds entries 1 to 10 of
// term 2, of which 1 to 5 are applied. Each entry sets its own key to a 100 kB value.
type installFixture struct {
	*testing.T
	*stateMachine
	raft logStore // the log as Raft uses it
}

func newInstallFixture(t *testing.T, budget int64) *installFixture {
	r := newIdleReplica(t, memory.Budget{Entries: budget, Log: 1 << 30, LogLimit: 1 << 30}, clock.System{})
	r.term.Store(5)
	b := &installFixture{t, r.fsm, raftLogStore{logStore: r.log.(retainingLog).Ring, replica: r}}
	for i := range uint64(10) {
		if err := b.raft.StoreLog(entryAt(i + 1)); err != nil {
			t.Fatal(err)
		}
	}
	for i := range uint64(5) {
		b.Apply(entryAt(i + 1))
	}
	return b
}

// newIdleReplica returns an in-memory replica of a metadata group. It runs no Raft, and never compacts its log.
func newIdleReplica(t *testing.T, budget memory.Budget, source clock.Source) *Replica {
	g := NewMetadata(MetadataConfig{
		Budget: budget, Fail: func(err error) { t.Error(err) }, Log: hclog.NewNullLogger(),
		Source: source,
	})
	r := newReplica(g, new(Identity))
	r.openMemoryStorage()
	r.life.calls.Close()
	return r
}

func entryAt(index uint64) *raft.Log {
	p := command.Batch{FirstPending: 1, First: 1, Count: 1, Origin: index, Base: 1}
	p.Ops = command.AppendSet(p.Ops, command.Set, 1, command.Target{Name: "m"}, fmt.Sprint(index), command.TTL{},
		make([]byte, 100_000), nil)

	return &raft.Log{Index: index, Term: 2, Type: raft.LogCommand, Data: encodeEntry(&p, int64(index))}
}

// snapshotOf returns the snapshot stream of a state that has applied the first n entries.
func snapshotOf(t *testing.T, n uint64) []byte {
	t.Helper()
	m := fsm.New(nil)
	for i := range n {
		if err := m.Apply(i+1, entryAt(i+1).Data); err != nil {
			t.Fatal(err)
		}
	}
	view, err := m.View()
	if err != nil {
		t.Fatal(err)
	}
	defer view.Close()
	var stream bytes.Buffer
	if _, err := view.WriteTo(&stream); err != nil {
		t.Fatal(err)
	}
	return stream.Bytes()
}

// startSnapshot starts receiving a snapshot at the given position.
func (b *installFixture) startSnapshot(index, term uint64) snapshot.Builder {
	return b.newSnapshotBuilder(&raft.SnapshotMeta{Index: index, Term: term})
}

// receiveHalf receives half of a snapshot that is large enough for the old state to be dropped.
func (b *installFixture) receiveHalf() snapshot.Builder {
	b.Helper()
	in, stream := b.startSnapshot(500, 3), snapshotOf(b.T, 8)
	if _, err := in.Write(stream[:len(stream)/2]); err != nil {
		b.Fatal(err)
	}
	if !b.stateDropped.Load() || b.group.State.Index() != 0 || b.group.State.Account().Entries != 0 {
		b.Fatalf("the old state was not dropped: %+v", b.group.State.Account())
	}
	return in
}

// receivedStore is a snapshot store that holds a received snapshot.
type receivedStore struct {
	snapshotStore
	in snapshot.Builder
}

func (o receivedStore) Received() (snapshot.Builder, bool) { return o.in, true }

// Raft has queued entries when a snapshot starts to arrive, and the transfer fails. Raft then applies the
// queued entries, and a second transfer succeeds.
func TestEntriesAreIgnoredWhileStateIsDropped(t *testing.T) {
	b := newInstallFixture(t, 1_000_000)
	partial := b.receiveHalf()
	if _, needs := b.needsSnapshot(); needs {
		t.Error("needsSnapshot = true during a transfer")
	}
	partial.Cancel()
	if last, needs := b.needsSnapshot(); !needs || last.Index != 10 || last.Term != 2 {
		t.Errorf("after a failed transfer: needsSnapshot = %v at %+v, want true at index 10, term 2", needs, last)
	}
	b.Apply(entryAt(6))
	b.StoreConfiguration(7, raft.Configuration{})
	if b.group.State.Index() != 0 || b.group.State.Account().Used != 0 || b.meta.Index != 5 {
		t.Errorf("queued entries were applied to a dropped state: %+v", b.meta)
	}
	if _, err := b.view(); !errors.Is(err, errStateDropped) {
		t.Errorf("view of a dropped state: got %v, want errStateDropped", err)
	}
	if _, err := b.Snapshot(); !errors.Is(err, errStateDropped) {
		t.Errorf("Snapshot of a dropped state: got %v, want errStateDropped", err)
	}

	in, stream := b.startSnapshot(500, 3), snapshotOf(t, 8)
	if _, err := in.Write(stream); err != nil {
		t.Fatal(err)
	}
	if err := in.Close(); err != nil {
		t.Fatal(err)
	}
	b.replica.snapshots = receivedStore{in: in}
	if err := b.Restore(io.NopCloser(nil)); err != nil {
		t.Fatal(err)
	}
	// An on-disk snapshot can end with a barrier, which no replica applies. If its index counted as
	// seen, other nodes would wait for it until the next write.
	if _, seenIndex := b.group.Seen(); seenIndex != 8 {
		t.Errorf("readers have seen entry %d, want 8, the last one that was applied", seenIndex)
	}
	if b.stateDropped.Load() || b.group.State.Account().Entries != 8 || b.meta.Index != 500 {
		t.Errorf("after the second transfer: got %+v at %+v, want 8 entries at index 500",
			b.group.State.Account(), b.meta)
	}
	b.Apply(entryAt(501))
	if b.group.State.Index() != 501 {
		t.Error("the entry after the snapshot was not applied")
	}
}

// The old and the new state fit side by side until an entry grows the old one, which is then dropped. The
// node must read that entry's timestamp first.
func TestEntryThatDropsTheStateSetsTheClock(t *testing.T) {
	b := newInstallFixture(t, 1_000_000)
	if _, err := b.startSnapshot(500, 3).Write(snapshotOf(t, 4)); err != nil {
		t.Fatal(err)
	}
	b.replica.time.caughtUp.Store(true)
	if b.stateDropped.Load() {
		t.Fatal("the old state was dropped before the entry")
	}
	b.Apply(entryAt(6))
	if !b.stateDropped.Load() || b.meta.Index != 6 {
		t.Fatalf("dropped = %v at %+v, want true at index 6", b.stateDropped.Load(), b.meta)
	}
	if now := b.group.Clock.Now(); now < 6 || now > int64(time.Minute) {
		t.Errorf("the clock is at %d, want timestamp 6 plus the elapsed time", now)
	}
}

// The node has acknowledged its log entries, so they must not change. A snapshot may replace them only if
// it is at least as up to date as the log.
func TestLogIsFrozenWhileStateIsDropped(t *testing.T) {
	b := newInstallFixture(t, 1_000_000)
	b.receiveHalf().Cancel()
	for change, err := range map[string]error{"adding": b.raft.StoreLog(entryAt(11)),
		"removing": b.raft.DeleteRange(8, 10)} {
		if !errors.Is(err, errStateDropped) {
			t.Errorf("%s entries with a dropped state: got %v, want errStateDropped", change, err)
		}
	}
	stream := snapshotOf(t, 8)
	for _, older := range []protocol.LogPosition{{Index: 9, Term: 2}, {Index: 600, Term: 1}} {
		in := b.startSnapshot(older.Index, older.Term)
		if _, err := in.Write(stream); !errors.Is(err, errSnapshotTooOld) {
			t.Errorf("snapshot at %+v: got %v, want errSnapshotTooOld", older, err)
		}
		in.Cancel()
	}
	for _, newer := range []protocol.LogPosition{{Index: 10, Term: 2}, {Index: 600, Term: 2}, {Index: 9, Term: 3}} {
		in := b.startSnapshot(newer.Index, newer.Term)
		if _, err := in.Write(stream); err != nil {
			t.Errorf("snapshot at %+v: got %v, want nil", newer, err)
		}
		in.Cancel()
	}
}

func TestAppendsAreRejectedWhileStateIsDropped(t *testing.T) {
	b := newInstallFixture(t, 1_000_000)
	header := raft.RPCHeader{Addr: []byte("a:1/01")}
	entries := []*raft.Log{{Index: 5}}
	probe := &raft.AppendEntriesRequest{RPCHeader: header, Term: 7, PrevLogEntry: 4, PrevLogTerm: 6, Entries: entries}
	fromStart := &raft.AppendEntriesRequest{RPCHeader: header, Term: 7, Entries: entries}
	if _, handled := b.intercept(probe); handled {
		t.Error("append was rejected although the state is intact")
	}
	b.receiveHalf().Cancel()
	for req, noBackoff := range map[*raft.AppendEntriesRequest]bool{probe: true, fromStart: false} {
		resp, handled := b.intercept(req)
		if !handled {
			t.Fatal("append reached Raft although the state is dropped")
		}
		a := resp.Response.(*raft.AppendEntriesResponse)
		if a.Success || a.LastLog != 0 || a.Term != 5 || a.NoRetryBackoff != noBackoff {
			t.Errorf("append after entry %d: got %+v, want a rejection in term 5 with LastLog 0", req.PrevLogEntry, a)
		}
	}
	for _, req := range []any{new(raft.RequestVoteRequest), new(raft.RequestPreVoteRequest),
		&raft.InstallSnapshotRequest{LastLogIndex: 500}} {
		if _, handled := b.intercept(req); handled {
			t.Errorf("%T did not reach Raft", req)
		}
	}
}

// An append is checked on its connection's goroutine. If that waited for a long Apply, such as the invalidation of
// a large tag, the leader's heartbeats would queue up behind it, and the followers would start an election.
func TestAppendDoesNotWaitForApply(t *testing.T) {
	b := newInstallFixture(t, 1_000_000)
	b.mu.Lock() // as Apply does
	defer b.mu.Unlock()
	accepted := make(chan bool, 1)
	go func() {
		_, handled := b.intercept(&raft.AppendEntriesRequest{Term: 5, PrevLogEntry: 10,
			Entries: []*raft.Log{entryAt(11)}})
		accepted <- !handled && b.replica.space.canAppend(100)
	}()
	select {
	case ok := <-accepted:
		if !ok {
			t.Error("append was rejected")
		}
	case <-time.After(10 * time.Second):
		t.Error("append waits for Apply")
	}
}

// If Raft installed a snapshot that is older than its log, it would lose acknowledged entries.
func TestSnapshotOlderThanLogIsNotInstalled(t *testing.T) {
	for name, test := range map[string]struct {
		index, term                                   uint64
		wantRejected, wantIncluded, wantNeedsSnapshot bool
	}{
		"every entry is applied":                            {5, 2, true, true, false},
		"the log contains the last entry":                   {8, 2, true, true, false},
		"the log conflicts at that index":                   {8, 3, true, false, true},
		"the log ends earlier":                              {11, 3, false, false, false},
		"the last log entry conflicts":                      {10, 3, true, false, true},
		"the log ends there, and that entry is not applied": {10, 2, true, true, false},
	} {
		b := newInstallFixture(t, 1_000_000)
		resp, handled := b.intercept(&raft.InstallSnapshotRequest{
			Term:         5,
			LastLogIndex: test.index,
			LastLogTerm:  test.term,
		})
		if handled != test.wantRejected || handled &&
			resp.Response.(*raft.InstallSnapshotResponse).Success != test.wantIncluded {
			t.Errorf("%s: intercept() handled = %v with unexpected response %+v", name, handled, resp.Response)
		}
		if _, needs := b.needsSnapshot(); needs != test.wantNeedsSnapshot {
			t.Errorf("%s: needsSnapshot() = %v, want %v", name, needs, test.wantNeedsSnapshot)
		}
		b.Apply(entryAt(6))
		if _, needs := b.needsSnapshot(); needs {
			t.Errorf("%s: needsSnapshot = true after an entry was applied", name)
		}
	}
}

// A leader may back up further than necessary, and resend old entries in several appends.
func TestAppendDoesNotCommitLaterEntries(t *testing.T) {
	b := newInstallFixture(t, 1_000_000)
	req := &raft.AppendEntriesRequest{
		Term:              7,
		PrevLogEntry:      6,
		PrevLogTerm:       2,
		Entries:           []*raft.Log{entryAt(7)},
		LeaderCommitIndex: 9,
	}
	b.intercept(req)
	if req.LeaderCommitIndex != 7 || req.PrevLogEntry != 6 {
		t.Errorf("after an append of entry 7: LeaderCommitIndex = %d, want 7", req.LeaderCommitIndex)
	}
}

// Unless it is normalized, Raft rejects an append that starts in the compacted part of the log, and the
// leader sends snapshots over and over.
func TestAppendOfCompactedEntries(t *testing.T) {
	for name, c := range map[string]struct {
		removed, after, to uint64 // the log is compacted up to removed; the append covers (after, to]
		wantPrev           uint64 // PrevLogEntry as Raft receives it; 0 makes Raft skip the check
		wantLen            int    // entries left in the append
	}{
		"all entries are applied":               {removed: 4, after: 2, to: 4},
		"some entries are compacted":            {removed: 4, after: 2, to: 7, wantLen: 3},
		"the log starts right after the state":  {removed: 5, after: 5, to: 6, wantLen: 1},
		"the log is empty, as after a snapshot": {removed: 10, after: 2, to: 7, wantPrev: 5, wantLen: 2},
		"no entry is compacted":                 {removed: 4, after: 6, to: 7, wantPrev: 6, wantLen: 1},
	} {
		b := newInstallFixture(t, 1_000_000)
		if err := b.raft.DeleteRange(1, c.removed); err != nil {
			t.Fatal(err)
		}
		req := &raft.AppendEntriesRequest{Term: 7, PrevLogEntry: c.after, PrevLogTerm: 2}
		for i := c.after + 1; i <= c.to; i++ {
			req.Entries = append(req.Entries, entryAt(i))
		}
		b.intercept(req)
		if req.PrevLogEntry != c.wantPrev || len(req.Entries) != c.wantLen ||
			c.wantLen > 0 && req.Entries[c.wantLen-1].Index != c.to {
			t.Errorf("%s: append was wrongly normalized to %d entries after entry %d", name, len(req.Entries),
				req.PrevLogEntry)
		}
	}
}

func TestOldStateIsDroppedOnlyIfNeeded(t *testing.T) {
	for name, test := range map[string]struct {
		budget      int64
		index, term uint64
		wantDropped bool
	}{
		"both states fit":               {2_000_000, 500, 3, false},
		"both states do not fit":        {1_000_000, 500, 3, true},
		"lead is below minSnapshotLead": {1_000_000, 10 + minSnapshotLead - 1, 3, false},
		"lead is minSnapshotLead":       {1_000_000, 10 + minSnapshotLead, 3, true},
	} {
		t.Run(name, func(t *testing.T) {
			b := newInstallFixture(t, test.budget)
			in := b.startSnapshot(test.index, test.term)
			if _, err := in.Write(snapshotOf(t, 8)); err != nil {
				t.Fatal(err)
			}
			if b.stateDropped.Load() != test.wantDropped {
				t.Errorf("dropped = %v, want %v", b.stateDropped.Load(), test.wantDropped)
			}
			if arrived := b.incoming.account.Used; arrived < 800_000 || b.usageLocked().Accounted < arrived {
				t.Errorf("the incoming snapshot uses %d bytes, but %d are accounted for", arrived,
					b.usageLocked().Accounted)
			}
		})
	}
}

func TestIncomingSnapshotTakesFreeMemoryBack(t *testing.T) {
	b := newInstallFixture(t, 2_000_000)
	b.group.State.Balancer.SetLocalShare(0)
	b.group.State.Balancer.LendFreeMemory(b.group.Budget().Entries)
	free := b.group.State.Local.Limit()
	in := b.startSnapshot(500, 3)
	if _, err := in.Write(snapshotOf(t, 8)); err != nil {
		t.Fatal(err)
	}
	if got := b.group.State.Local.Limit(); got > free-800_000 {
		t.Errorf("Local.Limit() = %d with %d bytes free, want 800,000 left for the snapshot", got, free)
	}
	in.Cancel()
	if b.group.State.Local.Limit() != free {
		t.Errorf("node-local data may use %d bytes after the transfer, want %d", b.group.State.Local.Limit(), free)
	}
}

// A snapshot passes checkSnapshot, but Raft first processes an append from another connection. The snapshot
// is then older than the log, and must be rejected.
func TestSnapshotIsRejectedIfEntriesArriveFirst(t *testing.T) {
	for _, older := range []protocol.LogPosition{{Index: 11, Term: 2}, {Index: 500, Term: 1}} {
		b := newInstallFixture(t, 1_000_000)
		in := b.startSnapshot(older.Index, older.Term)
		for i := range uint64(2) {
			if err := b.raft.StoreLog(entryAt(11 + i)); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := in.Write(snapshotOf(t, 8)); !errors.Is(err, errSnapshotTooOld) {
			t.Errorf("snapshot at %+v, log at index 12, term 2: got %v, want errSnapshotTooOld", older, err)
		}
		if b.stateDropped.Load() || b.group.State.Account().Entries != 5 {
			t.Error("the node has lost its state")
		}
	}
}

// The stream's header gives only a lower bound for the memory that the state needs, and small entries need
// several times that. The node counts them as they arrive, and drops the old state once both no longer fit.
func TestOldStateIsDroppedWhenReceivedEntriesExceedBudget(t *testing.T) {
	b := newInstallFixture(t, 1_000_000)
	m := fsm.New(nil)
	for i := range uint64(50) {
		p := command.Batch{FirstPending: 1, First: 1, Count: 100, Origin: i + 1, Base: 1}
		for j := range 100 {
			p.Ops = command.AppendSet(p.Ops, command.Set, 1, command.Target{Name: "m"}, fmt.Sprint(i, j), command.TTL{},
				nil, nil)

		}
		if err := m.Apply(i+1, encodeEntry(&p, 1)); err != nil {
			t.Fatal(err)
		}
	}
	view, err := m.View()
	if err != nil {
		t.Fatal(err)
	}
	defer view.Close()
	if old, needs := b.group.State.Account().Used, m.Account().Used; old+view.Size() > b.group.Budget().Entries ||
		old+needs <= b.group.Budget().Entries {
		t.Fatalf("bad test setup: new state of %d bytes, old state of %d, stream of %d", needs, old,
			view.Size())
	}
	in := b.startSnapshot(500, 3)
	keptFirst := false
	_, err = view.WriteTo(writerFunc(func(p []byte) (int, error) {
		n, err := in.Write(p)
		keptFirst = keptFirst || !b.stateDropped.Load()
		if now := b.usageLocked(); now.Accounted-now.Log > b.group.Budget().Entries {
			t.Errorf("old and new state use %d bytes, want at most %d", now.Accounted-now.Log, b.group.Budget().Entries)
		}
		return n, err
	}))
	if err != nil || !keptFirst || !b.stateDropped.Load() {
		t.Errorf("error %v, state kept at first = %v, dropped later = %v; want nil, true, true", err, keptFirst,
			b.stateDropped.Load())
	}
}

// The receiver enforces its own size limit, because the sender may be faulty. Empty maps count against that
// limit too.
func TestSnapshotAboveBudgetIsRejected(t *testing.T) {
	testtier.Long(t)
	b := newInstallFixture(t, 1_000_000)
	budget := b.group.Budget()
	budget.Total = 500_000
	b.group.SetBudget(budget)
	b.replica.life.markStarted()
	if _, err := b.startSnapshot(500, 3).Write(snapshotOf(t, 8)); !errors.Is(err, errSnapshotTooLarge) {
		t.Errorf("800 kB snapshot: got %v, want errSnapshotTooLarge", err)
	}
	if _, err := b.startSnapshot(500, 3).Write(snapshotOf(t, 4)); err != nil {
		t.Errorf("400 kB snapshot: got %v, want nil", err)
	}
	m := fsm.New(nil)
	for i := range uint64(10_000) {
		p := command.Batch{FirstPending: 1, First: 1, Count: 1, Origin: i + 1, Base: 1}
		p.Ops = command.AppendDeclare(nil, 1, command.Target{Name: fmt.Sprint(i), Declared: true}, nil)
		if err := m.Apply(i+1, encodeEntry(&p, 1)); err != nil {
			t.Fatal(err)
		}
	}
	view, err := m.View()
	if err != nil {
		t.Fatal(err)
	}
	defer view.Close()
	if _, err := view.WriteTo(b.startSnapshot(20_000, 3)); !errors.Is(err, errSnapshotTooLarge) {
		t.Errorf("snapshot of 10,000 maps: got %v, want errSnapshotTooLarge", err)
	}
}

// All nodes follow the leader's time, but followers warn if its clock is wrong.
func TestFollowerWarnsIfLeaderClockIsAhead(t *testing.T) {
	var log bytes.Buffer
	b := newInstallFixture(t, 1_000_000)
	b.replica.logger = hclog.New(&hclog.LoggerOptions{Output: &log})
	b.replica.time.caughtUp.Store(true)
	for i, timestamp := range []time.Duration{time.Second, 30 * time.Second, time.Hour} {
		p := command.Batch{FirstPending: 1, First: 1, Origin: 1}
		data := encodeEntry(&p, int64(timestamp))
		b.Apply(&raft.Log{Index: uint64(11 + i), Term: b.replica.currentTerm(), Data: data})
		if warned := strings.Contains(log.String(), "leader_clock_ahead"); warned != (timestamp == time.Hour) {
			t.Errorf("timestamp %v: warned = %v, want a warning only for 1h", timestamp, warned)
		}
	}
}

type writerFunc func([]byte) (int, error)

func (w writerFunc) Write(p []byte) (int, error) { return w(p) }

// encodeEntry returns a log entry that contains one batch.
func encodeEntry(p *command.Batch, timestamp int64) []byte {
	return command.AppendBatch(command.AppendLogEntry(nil, timestamp, 0, nil, 1), p)
}
