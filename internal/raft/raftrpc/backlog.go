package raftrpc

import (
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// MaxAppendEntries is the value for raft.Config.MaxAppendEntries. It is small, because Raft reads that many
// entries into memory regardless of their size. The transport adds to a full request; see backlog.
const MaxAppendEntries = 64

// A LogReader reads the local Raft log.
type LogReader interface {
	LastIndex() (uint64, error)
	GetLog(index uint64, log *raft.Log) error
}

// A backlog reads the entries that Raft has left out of a full request.
//
// In a pipeline, Raft sends one request per new entry or timeout, however many entries the follower lacks. After
// a burst of writes, a follower would catch up by about a hundred entries per second. So the transport sends the
// remaining entries itself. Raft continues after them, because it inspects a request once it has been sent.
// Prompting Raft with barriers instead would add entries to every member's log.
//
// A follower thus receives pipelineDepth full messages per round trip. After a snapshot or a long disconnection, it
// receives one per round trip until Raft resumes its pipeline.
type backlog struct {
	cfg      *Config
	follower transport.NodeID
	last     uint64 // the end of the log when Raft sent the request; later entries cause another request
}

// backlogOf returns the backlog that follows q. It is empty unless q is full.
func (t *Transport) backlogOf(follower transport.NodeID, q *raft.AppendEntriesRequest) (b backlog, err error) {
	b = backlog{cfg: &t.cfg, follower: follower}
	if len(q.Entries) == MaxAppendEntries && t.cfg.Replicates(follower, q.Term) {
		b.last, err = t.cfg.Log.LastIndex()
	}
	return b, err
}

// follows reports whether the backlog has entries after those of q.
func (b backlog) follows(q *raft.AppendEntriesRequest) bool { return lastIndex(q) < b.last }

// fill adds entries to q for as long as they fit into one message, and at least one if q has none. After an
// error, q must not be sent.
func (b backlog) fill(q *raft.AppendEntriesRequest) error {
	if !b.follows(q) {
		return nil
	}
	log := b.cfg.Log
	free := min(b.cfg.MaxRequest(), maxMessageData)
	for _, e := range q.Entries {
		free -= int64(len(e.Data))
	}
	for b.follows(q) && len(q.Entries) < maxEntries && free >= 0 {
		e := new(raft.Log)
		if err := log.GetLog(lastIndex(q)+1, e); err != nil {
			if len(q.Entries) > 0 {
				break // the next request starts with this entry, and reports the error
			}
			return fmt.Errorf("reading log entry %d: %w", lastIndex(q)+1, err)
		}
		free -= int64(len(e.Data))
		if free >= 0 || len(q.Entries) == 0 {
			q.Entries = append(q.Entries, e)
		}
	}
	// This check must follow the reads. The log of a deposed leader may already hold its successor's entries,
	// which do not continue those sent so far.
	if !b.cfg.Replicates(b.follower, q.Term) {
		return errNotReplicating
	}
	return nil
}

// lastIndex returns the index up to which a follower's log matches the leader's once it has accepted q.
func lastIndex(q *raft.AppendEntriesRequest) uint64 { return q.PrevLogEntry + uint64(len(q.Entries)) }

// requestAfter returns a request without entries that continues q, which must have entries.
func requestAfter(q *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	next := *q
	last := q.Entries[len(q.Entries)-1]
	next.PrevLogEntry = last.Index
	next.PrevLogTerm = last.Term
	next.Entries = nil
	return &next
}
