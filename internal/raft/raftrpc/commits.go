package raftrpc

import (
	"sync"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// Commits sends the commit index to followers when no upcoming AppendEntries request would carry it. Raft
// itself sends it only when a timer fires, which leaves followers about 80 ms behind an idle leader.
//
// A notification states only that the entry with a given index and term is committed, which stays true across
// leader changes. Sending Raft's current commit index would be unsafe. A leader that was just deposed may
// already have advanced that index to cover the new leader's entries, while its pipelines still send requests
// with its old term.
type Commits struct {
	// Changed is signaled when a pipeline opens or closes.
	Changed chan struct{}

	mu        sync.Mutex // guards pipelines
	pipelines map[*pipeline]struct{}
}

func newCommits() *Commits {
	return &Commits{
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

// Notify tells every follower that the entry at the given position is committed. It does not block. If the
// entry has not been sent to a follower yet, that follower is notified once it has been.
func (c *Commits) Notify(at protocol.LogPosition) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for p := range c.pipelines {
		p.setCommitted(at)
		p.sendCommit()
	}
}

// commitTracker tracks the entries and commit notifications sent on a pipeline.
type commitTracker struct {
	mu            sync.Mutex           // guards the fields below
	term          uint64               // the leader's term
	sentIndex     uint64               // index of the last entry sent; 0 if unknown
	notifiedIndex uint64               // highest commit index sent
	committed     protocol.LogPosition // the latest position passed to Commits.Notify
}

func (s *commitTracker) setCommitted(at protocol.LogPosition) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.committed = at
}

// recordSent updates s after q was sent.
func (s *commitTracker) recordSent(q *raft.AppendEntriesRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.term = q.Term
	s.sentIndex = max(s.sentIndex, q.PrevLogEntry+uint64(len(q.Entries)))
	s.notifiedIndex = max(s.notifiedIndex, min(s.sentIndex, q.LeaderCommitIndex))
}

// notification returns an AppendEntries request without entries that announces the latest commit. It returns
// nil if the follower was already notified or has not been sent the entry yet.
func (s *commitTracker) notification() *raft.AppendEntriesRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := s.committed
	if at.Index <= s.notifiedIndex || at.Index > s.sentIndex {
		return nil
	}
	s.notifiedIndex = at.Index
	return &raft.AppendEntriesRequest{
		Term:              s.term,
		PrevLogEntry:      at.Index,
		PrevLogTerm:       at.Term,
		LeaderCommitIndex: at.Index,
	}
}

// sendCommit sends the follower any pending commit notification.
func (p *pipeline) sendCommit() {
	if q := p.notification(); q != nil {
		p.stream.Notify(appendRequest{p.transport.cfg.Cluster(), q}) // one-way; the response would be redundant
	}
}
