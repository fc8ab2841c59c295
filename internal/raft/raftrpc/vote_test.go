package raftrpc

import (
	"errors"
	"fmt"
	"io"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/raft/logstore"
)

// crashingStore simulates a crash: after a given number of successful writes, all writes fail.
type crashingStore struct {
	raft.StableStore
	writes int
}

var errCrashed = errors.New("crashed")

func (s *crashingStore) Set(key, value []byte) error {
	s.writes--
	if s.writes < 0 {
		return errCrashed
	}
	return s.StableStore.Set(key, value)
}

func (s *crashingStore) SetUint64(key []byte, n uint64) error {
	if string(key) != logstore.TermKey { // Raft panics if that write fails
		s.writes--
		if s.writes < 0 {
			return errCrashed
		}
	}
	return s.StableStore.SetUint64(key, n)
}

// requestVote starts Raft on a store, requests its vote, and shuts it down.
func requestVote(t *testing.T, log raft.LogStore, stable raft.StableStore, candidate string, term, last uint64) bool {
	t.Helper()
	addr, voter := raft.NewInmemTransport("voter")
	_, sender := raft.NewInmemTransport(raft.ServerAddress(candidate))
	sender.Connect(addr, voter)
	c := raft.DefaultConfig()
	c.LocalID, c.LogOutput = "voter", io.Discard
	r, err := raft.NewRaft(c, new(raft.MockFSM), log, OrderVotes(stable), raft.NewInmemSnapshotStore(), voter)
	if err != nil {
		t.Fatal(err)
	}
	var response raft.RequestVoteResponse
	err = sender.RequestVote("voter", addr, &raft.RequestVoteRequest{
		ProtocolVersion: c.ProtocolVersion, Addr: []byte(candidate),
		Term: term, LastLogIndex: last, LastLogTerm: 1,
	}, &response)
	err = errors.Join(err, r.Shutdown().Error())
	if err != nil {
		t.Fatal(err)
	}
	return response.Granted
}

func TestInterruptedVoteElectsNoStaleCandidate(t *testing.T) {
	for writes := range 3 {
		t.Run(fmt.Sprint("after ", writes, " writes"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := raft.NewInmemStore()
				if !requestVote(t, store, store, "a", 2, 0) {
					t.Fatal("the vote of term 2 was rejected")
				}
				if err := store.StoreLog(&raft.Log{Index: 1, Term: 1, Type: raft.LogNoop}); err != nil {
					t.Fatal(err)
				}
				granted := requestVote(t, store, &crashingStore{store, writes}, "b", 3, 1)
				if granted != (writes == 2) {
					t.Errorf("vote for b: granted = %v, want %v", granted, writes == 2)
				}
				if requestVote(t, store, store, "a", 3, 0) {
					t.Error("voted for a, which lacks an entry")
				}
				if granted && requestVote(t, store, store, "c", 3, 1) {
					t.Error("voted twice in term 3")
				}
			})
		})
	}
}
