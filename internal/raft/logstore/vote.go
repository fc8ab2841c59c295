package logstore

import "github.com/hashicorp/raft"

// OrderVotes returns a stable store that writes the candidate of a vote before its term.
//
// Raft writes the term first (hashicorp/raft#661). After a crash or a failed write in between, the
// candidate of the previous vote would appear to hold the vote of the new term, and Raft would
// grant it without comparing logs. In the opposite order, only the vote of a past term is wrong,
// and Raft rejects all requests of past terms.
func OrderVotes(s raft.StableStore) raft.StableStore { return &orderedVotes{StableStore: s} }

type orderedVotes struct {
	raft.StableStore
	term uint64 // of the vote that is being written; only Raft's main loop votes
}

// SetUint64 implements raft.StableStore.
func (s *orderedVotes) SetUint64(key []byte, n uint64) error {
	if string(key) != voteTermKey {
		return s.StableStore.SetUint64(key, n)
	}
	s.term = n
	return nil
}

// Set implements raft.StableStore.
func (s *orderedVotes) Set(key, value []byte) error {
	if err := s.StableStore.Set(key, value); err != nil || string(key) != voteKey {
		return err
	}
	return s.StableStore.SetUint64([]byte(voteTermKey), s.term)
}
