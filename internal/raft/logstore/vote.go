package logstore

import "github.com/hashicorp/raft"

// OrderVotes wraps a stable store so that, for each vote, the candidate is written before the term.
//
// Raft writes the term first (hashicorp/raft#661). After a crash or a failed write in between, the stored
// record would say that this node voted for the previous candidate in the new term, and Raft would grant
// that candidate's request without comparing logs. In the opposite order, only the record for a past term
// is wrong, which is harmless because Raft rejects all requests from past terms.
func OrderVotes(s raft.StableStore) raft.StableStore { return &orderedVotes{StableStore: s} }

type orderedVotes struct {
	raft.StableStore
	term uint64 // term of the vote being written; used only by Raft's main loop
}

// SetUint64 implements raft.StableStore. It holds back the term of a vote until Set has stored the candidate.
func (s *orderedVotes) SetUint64(key []byte, n uint64) error {
	if string(key) != VoteTermKey {
		return s.StableStore.SetUint64(key, n)
	}
	s.term = n
	return nil
}

// Set implements raft.StableStore. After the candidate of a vote, it stores the vote's term.
func (s *orderedVotes) Set(key, value []byte) error {
	if err := s.StableStore.Set(key, value); err != nil || string(key) != VoteKey {
		return err
	}
	return s.StableStore.SetUint64([]byte(VoteTermKey), s.term)
}
