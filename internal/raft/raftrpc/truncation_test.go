package raftrpc

import (
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/raft/logstore"
)

var errDiskFull = errors.New("disk full")

// fillableLog is a log whose appends fail while full is set.
type fillableLog struct {
	*logstore.Ring
	full atomic.Bool
}

func (l *fillableLog) StoreLogs(logs []*raft.Log) error {
	if l.full.Load() {
		return errDiskFull
	}
	return l.Ring.StoreLogs(logs)
}

// truncatedFollower is a Raft node whose log held entries 1 to 4 of term 1. The leader of term 2 made it
// delete the entries above index kept, and it then failed to store their replacements.
type truncatedFollower struct {
	t            *testing.T
	raft         *raft.Raft
	log          *fillableLog
	node, leader *node
	kept         uint64
}

// withTruncatedFollower runs test once with a partly truncated log, and once with a fully truncated one.
func withTruncatedFollower(t *testing.T, test func(*testing.T, *truncatedFollower)) {
	for _, kept := range []uint64{2, 0} {
		t.Run(fmt.Sprint(kept, " entries kept"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, newTruncatedFollower(t, kept)) })
		})
	}
}

func newTruncatedFollower(t *testing.T, kept uint64) *truncatedFollower {
	n := new(network)
	f := &truncatedFollower{t: t, log: &fillableLog{Ring: logstore.NewRing(1<<20, func() {})},
		leader: n.add(t, "a"), node: n.add(t, "b"), kept: kept}
	reported := make(chan error, 8)
	log, err := GuardTruncation(f.log, func(err error) { reported <- err })
	if err != nil {
		t.Fatal(err)
	}
	c := raft.DefaultConfig()
	c.LocalID, c.LogOutput, c.HeartbeatTimeout, c.ElectionTimeout = "b", io.Discard, time.Hour, time.Hour
	f.raft, err = raft.NewRaft(c, new(raft.MockFSM), log, raft.NewInmemStore(), raft.NewInmemSnapshotStore(),
		f.node.Transport)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.raft.Shutdown().Error() })
	if !f.append(1, 0, 0, 1, 1, 1, 1) {
		t.Fatal("the entries of term 1 were rejected")
	}
	f.log.full.Store(true)
	if f.append(2, kept, kept+2, 2, 2) {
		t.Fatal("acknowledged entries that were not stored")
	}
	if last, _ := f.log.LastIndex(); last != kept {
		t.Fatalf("the log ends at %d, want %d", last, kept)
	}
	if len(reported) != 1 || !errors.Is(<-reported, errDiskFull) {
		t.Error("the failure was not reported once")
	}
	return f
}

// append sends entries with the given terms after prev, an entry of term 1. It reports whether the
// follower acknowledges them.
func (f *truncatedFollower) append(term, prev, commit uint64, terms ...uint64) bool {
	f.t.Helper()
	q := &raft.AppendEntriesRequest{Term: term, PrevLogEntry: prev, PrevLogTerm: min(prev, 1),
		LeaderCommitIndex: commit}
	for i, term := range terms {
		q.Entries = append(q.Entries, &raft.Log{Index: prev + 1 + uint64(i), Term: term, Type: raft.LogNoop})
	}
	var resp raft.AppendEntriesResponse
	if err := f.leader.AppendEntries("b", f.node.LocalAddr(), q, &resp); err != nil {
		f.t.Fatal(err)
	}
	return resp.Success
}

func TestFollowerCatchesUpAfterFailedReplacement(t *testing.T) {
	withTruncatedFollower(t, func(t *testing.T, f *truncatedFollower) {
		if last, commit := f.raft.LastIndex(), f.raft.CommitIndex(); last != f.kept || commit > f.kept {
			t.Errorf("Raft's log ends at %d with %d committed, but the stored one ends at %d", last, commit, f.kept)
		}
		if f.append(2, f.kept, f.kept+2, 2, 2) {
			t.Error("entries were acknowledged while the disk is full")
		}
		f.log.full.Store(false)
		if !f.append(2, f.kept, f.kept+2, 2, 2) || f.raft.AppliedIndex() != f.kept+2 {
			t.Errorf("the follower applied %d entries, want %d", f.raft.AppliedIndex(), f.kept+2)
		}
	})
}

// A later leader still holds the deleted entries, and commits them (figure 8 of the Raft paper).
func TestDeletedEntriesDoNotMatchAfterFailedReplacement(t *testing.T) {
	withTruncatedFollower(t, func(t *testing.T, f *truncatedFollower) {
		f.log.full.Store(false)
		if f.append(3, 4, 4) || f.append(3, 4, 5, 3) {
			t.Error("the follower acknowledged entries that it had deleted")
		}
		if !f.append(3, f.kept, 5, []uint64{1, 1, 1, 1, 3}[f.kept:]...) || f.raft.AppliedIndex() != 5 {
			t.Errorf("the follower applied %d entries, want 5", f.raft.AppliedIndex())
		}
	})
}

// If the follower compared a candidate's log with the entries that it has deleted, it could neither become
// the leader nor vote for another node.
func TestVoteUsesStoredLogAfterFailedReplacement(t *testing.T) {
	withTruncatedFollower(t, func(t *testing.T, f *truncatedFollower) {
		q := &raft.RequestVoteRequest{Term: 3, LastLogIndex: f.kept, LastLogTerm: min(f.kept, 1)}
		var resp raft.RequestVoteResponse
		if err := f.leader.RequestVote("b", f.node.LocalAddr(), q, &resp); err != nil || !resp.Granted {
			t.Errorf("vote for a candidate with the same log = %+v, %v; want it granted", resp, err)
		}
	})
}

// placeholderLog is a log that can neither be read nor changed, and returns placeholders.
type placeholderLog struct {
	*logstore.Ring
	transport *Transport
}

func (l placeholderLog) GetLog(index uint64, log *raft.Log) error {
	*log = l.transport.CloseForPlaceholder(index)
	return nil
}

func (placeholderLog) StoreLogs([]*raft.Log) error { return errDiskFull }

// If Raft took a placeholder for its last entry, it would store a vote for a candidate that lacks committed entries.
func TestPlaceholderDoesNotBecomeLastEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ring := logstore.NewRing(1<<20, func() {})
		if err := ring.StoreLogs([]*raft.Log{{Index: 1, Term: 1}, {Index: 2, Term: 1}}); err != nil {
			t.Fatal(err)
		}
		log, err := GuardTruncation(placeholderLog{ring, new(network).add(t, "a").Transport}, func(error) {})
		if err != nil {
			t.Fatal(err)
		}
		entry := &raft.Log{Index: 2, Term: 2}
		if err := log.StoreLog(entry); err == nil {
			t.Errorf("the append succeeded, and Raft's last entry is %+v", entry)
		}
	})
}
