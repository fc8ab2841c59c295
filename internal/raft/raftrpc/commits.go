package raftrpc

import (
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// Commits tells followers that an entry is committed if no append that would say so is about to be
// sent. Raft itself waits for a timer: a follower was 78 ms behind an idle leader.
//
// A notification only says that an entry of a certain term is committed. This stays true if the
// leader changes. The leader's commit index at the moment of sending would not do: a leader that
// has been deposed, and whose goroutines do not all know it yet, would speak of another leader's
// entries in the name of its own term.
type Commits struct {
	// Wake receives a token when the proposer has something to do.
	Wake chan struct{}
	// Pending is set if an entry is committed that the proposer did not propose.
	Pending atomic.Bool
	// Changed receives a token when a pipeline has begun or ended.
	Changed chan struct{}

	mu        sync.Mutex // guards pipelines
	pipelines map[*pipeline]struct{}
}

func newCommits() *Commits {
	return &Commits{
		Wake:      make(chan struct{}, 1),
		Changed:   make(chan struct{}, 1),
		pipelines: make(map[*pipeline]struct{}),
	}
}

func (c *Commits) add(p *pipeline) {
	defer wait.Notify(c.Changed)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pipelines[p] = struct{}{}
}

func (c *Commits) remove(p *pipeline) {
	defer wait.Notify(c.Changed)
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.pipelines, p)
}

// NotifyConfiguration has followers told that a configuration is committed.
func (c *Commits) NotifyConfiguration() {
	c.Pending.Store(true)
	wait.Notify(c.Wake)
}

// Notify tells every follower that the entry at a place is committed. It does not wait. If the
// entry has yet to be sent to a follower, the follower learns of the commit with the entry or after
// it.
func (c *Commits) Notify(at protocol.LogPosition) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for p := range c.pipelines {
		p.commit(at)
		p.sendCommit()
	}
}

// sentEntries says what the follower of a pipeline has been sent.
type sentEntries struct {
	mu        sync.Mutex           // guards the fields below
	term      uint64               // the leader's
	sent      uint64               // the last entry that has been sent; 0: none is known
	notified  uint64               // the last entry that the follower knows to be committed
	committed protocol.LogPosition // the last entry that it should know to be committed
}

func (s *sentEntries) commit(at protocol.LogPosition) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.committed = at
}

// record takes in a request that has been sent.
func (s *sentEntries) record(q *raft.AppendEntriesRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.term = q.Term
	s.sent = max(s.sent, q.PrevLogEntry+uint64(len(q.Entries)))
	s.notified = max(s.notified, min(s.sent, q.LeaderCommitIndex))
}

// notification returns an append without entries that tells the follower of a commit, nil if that
// is not necessary or not possible yet.
func (s *sentEntries) notification() *raft.AppendEntriesRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := s.committed
	if at.Index <= s.notified || at.Index > s.sent {
		return nil
	}
	s.notified = at.Index
	return &raft.AppendEntriesRequest{
		Term:              s.term,
		PrevLogEntry:      at.Index,
		PrevLogTerm:       at.Term,
		LeaderCommitIndex: at.Index,
	}
}

// sendCommit tells the follower of a commit, if it does not know of it yet.
func (p *pipeline) sendCommit() {
	if q := p.notification(); q != nil {
		p.stream.Notify(appendRequest{p.transport.cfg.Cluster(), q}) // an answer would say nothing new
	}
}
