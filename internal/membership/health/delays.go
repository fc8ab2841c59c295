package health

import (
	"context"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// This file serves the calls that wait for all members; see package confirm.

// A member keeps delaying calls if they have waited at least minDelay for it on minDelays occasions, each within
// delayWindow of the next. It no longer does once delayWindow has passed without another.
const (
	minDelay    = 250 * time.Millisecond
	minDelays   = 3
	delayWindow = time.Minute
)

// delays counts the recent occasions on which calls have waited long for a member.
type delays struct {
	count int
	last  time.Time // when the last one ended
}

// record counts a wait that has just ended. Waits that overlap count once.
func (d *delays) record(took time.Duration) {
	since := time.Since(d.last)
	if since < took {
		return
	}
	if since >= delayWindow {
		d.count = 0
	}
	d.count++
	d.last = time.Now()
}

func (d *delays) areFrequent() bool { return d.count >= minDelays && time.Since(d.last) < delayWindow }

// RecordDelay records on the leader that calls have just waited for a member; see [Row.DelaysCalls].
func (tr *Tracker) RecordDelay(id transport.NodeID, took time.Duration) {
	l := tr.leadership.Load()
	if l == nil || took < minDelay {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, m := range l.members {
		if m.ID() == id {
			m.delays.record(took)
		}
	}
}

// Silent returns the members that are missing, or that the previous leader has found unresponsive, unless they have
// just sent something. A member with a round trip of almost a second can be suspect, so that is not enough.
func (tr *Tracker) Silent() (ids []transport.NodeID) {
	l := tr.leadership.Load()
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, m := range l.members {
		isInherited := m.Error != "" && m.Silence > m.observedSilence
		if !m.IsMissing() && !isInherited {
			continue
		}
		frames, connected := l.framesFrom(m)
		if !connected || frames == m.frames {
			ids = append(ids, m.ID())
		}
	}
	return ids
}

// HasExited reports whether a member's process is certainly gone. Unless the member is connected, it dials its address
// immediately, whereas a request would wait for the next attempt to reconnect.
func (tr *Tracker) HasExited(ctx context.Context, id transport.NodeID) bool {
	_, connectedTo := tr.cfg.Pool.FramesReceived(id.Name())
	return connectedTo != id.Incarnation() && provesExit(tr.Probe(ctx, id, identifyTimeout))
}
