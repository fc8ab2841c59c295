package raftrpc

import (
	"io"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// contactTimeout is how long a follower counts as connected after its last response. Followers respond to
// heartbeats several times a second.
const contactTimeout = 3 * time.Second

// Progress tracks, on a leader, the last log entry that each follower has acknowledged, so that compaction
// can retain the entries that followers still need.
type Progress struct {
	mu            sync.Mutex // guards the fields below
	followers     map[transport.NodeID]followerProgress
	snapshotSends map[*countingReader]transport.NodeID // the recipient of each snapshot being sent
}

// followerProgress holds a follower's last contact and match index.
type followerProgress struct {
	lastContact time.Time
	matchIndex  uint64
}

// advance records that a follower has stored the log up to index.
func (p *Progress) advance(id transport.NodeID, index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.followers == nil {
		p.followers = make(map[transport.NodeID]followerProgress)
	}
	p.followers[id] = followerProgress{time.Now(), max(index, p.followers[id].matchIndex)}
}

// recordMatch is like [Progress.advance], and also wakes the goroutines that wait for the follower.
func (t *Transport) recordMatch(id transport.NodeID, index uint64) {
	t.Progress.advance(id, index)
	t.cfg.Changed.Broadcast()
}

// recordContact records that a follower responded to a heartbeat.
func (p *Progress) recordContact(id transport.NodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c, ok := p.followers[id]; ok {
		p.followers[id] = followerProgress{time.Now(), c.matchIndex}
	}
}

// MatchIndex returns a follower's match index, or 0 if it is unknown.
func (p *Progress) MatchIndex(id transport.NodeID) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.followers[id].matchIndex
}

// QuorumContact returns the n-th most recent last-contact time among followers, or the zero time if fewer
// than n have responded. n must be positive.
func (p *Progress) QuorumContact(followers []transport.NodeID, n int) time.Time {
	if n > len(followers) {
		return time.Time{}
	}
	times := make([]time.Time, len(followers))
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, id := range followers {
		times[i] = p.followers[id].lastContact
	}
	slices.SortFunc(times, time.Time.Compare)
	return times[len(times)-n]
}

// forget discards a follower's match index after it rejects an append.
func (p *Progress) forget(id transport.NodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.followers, id)
}

// MinMatchIndex returns the lowest match index among the connected followers in members, or false if there are none.
// It ignores those that need a snapshot anyway, because the log now starts at the index first.
func (p *Progress) MinMatchIndex(members []transport.NodeID, first uint64) (index uint64, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, c := range p.followers {
		switch {
		case time.Since(c.lastContact) > contactTimeout:
			delete(p.followers, id)
		case c.matchIndex+1 < first, !slices.Contains(members, id):
		case !ok || c.matchIndex < index:
			index = c.matchIndex
			ok = true
		}
	}
	return index, ok
}

// trackSnapshotSend wraps content, a snapshot being sent to a follower, so that SendProgress counts the bytes
// read from it. The caller must call done when the transfer ends.
func (p *Progress) trackSnapshotSend(to transport.NodeID, content io.Reader) (counted io.Reader, done func()) {
	r := &countingReader{Reader: content}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.snapshotSends == nil {
		p.snapshotSends = make(map[*countingReader]transport.NodeID)
	}
	p.snapshotSends[r] = to
	return r, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.snapshotSends, r)
	}
}

// SendProgress returns an opaque counter that advances while a snapshot or a large log entry is being sent
// to a follower. It is 0 when neither is.
func (t *Transport) SendProgress(to transport.NodeID) (n uint64) {
	if stream, err := t.stream(to, rpc.KindAppend); err == nil { // nothing is sent to a malformed ID
		n = stream.Progress()
	}
	p := t.Progress
	p.mu.Lock()
	defer p.mu.Unlock()
	for r, follower := range p.snapshotSends {
		if follower == to {
			n += uint64(r.bytesRead.Load())
		}
	}
	return n
}
