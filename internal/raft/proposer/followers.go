package proposer

import (
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
)

const (
	// markSpacing is the number of optional bytes between two marks of a followerPacer.
	markSpacing = 128 << 10
	// maxFollowerStall is how long optional submissions wait for a follower that acknowledges nothing, and
	// maxFollowerWait how long they wait in total for one to catch up. One faulty node must not keep the
	// others from caching.
	maxFollowerStall = time.Second
	maxFollowerWait  = 5 * time.Second
)

// followerPacer holds optional submissions back while a follower lags. A commit needs only the fastest voters, so
// the others could otherwise fall behind without limit, and would apply invalidations late.
//
// It marks a log index after every markSpacing optional bytes. All followers must have the mark before the last.
type followerPacer struct {
	lastIndex    func() uint64
	matchIndexes func() map[transport.NodeID]uint64

	unmarked int    // optional bytes since lastMark
	lastMark uint64 // a log index
	required uint64 // the mark before it; 0 once all followers have it
	lagging  map[transport.NodeID]laggingFollower
}

type laggingFollower struct {
	matchIndex uint64
	advancedAt time.Time     // when matchIndex was first seen
	checkedAt  time.Time     // when trackLag last ran
	waited     time.Duration // for how long it has held submissions back
}

// record counts the optional bytes of the batch that has just been committed.
func (p *followerPacer) record(bytes int) {
	p.unmarked += bytes
	if p.unmarked >= markSpacing {
		p.unmarked = 0
		p.required = p.lastMark
		p.lastMark = p.lastIndex()
	}
	if bytes > maxBatchBytes { // two large values in flight would delay other writes twice as long
		p.required = p.lastMark
	}
}

// trackLag records the followers' progress, and reports whether optional submissions must wait for one.
func (p *followerPacer) trackLag() (behind bool) {
	if p.required == 0 {
		return false
	}
	now := time.Now()
	lagging := make(map[transport.NodeID]laggingFollower)
	for id, index := range p.matchIndexes() {
		if index >= p.required {
			continue
		}
		f, known := p.lagging[id]
		if known && now.Sub(f.advancedAt) < maxFollowerStall {
			f.waited += now.Sub(f.checkedAt)
		}
		if index != f.matchIndex {
			f.matchIndex = index
			f.advancedAt = now
		}
		f.checkedAt = now
		lagging[id] = f
		if now.Sub(f.advancedAt) < maxFollowerStall && f.waited < maxFollowerWait {
			behind = true
		}
	}
	p.lagging = lagging
	if len(lagging) == 0 {
		p.required = 0
	}
	return behind
}
