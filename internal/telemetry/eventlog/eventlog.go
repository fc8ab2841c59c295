// Package eventlog keeps the recent events of a cluster on every node. Each node records its own
// events and exchanges them with the leader, so the last events of a dead node remain available.
package eventlog

import (
	"maps"
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// Size is the number of events that a log keeps.
	Size = 1000
	// MaxPerMinute limits how many events with the same name a process adds per minute.
	MaxPerMinute = 30
	// maxTextLen is the maximum length of each string in an event, in bytes.
	maxTextLen = 500
	// maxDetails is the maximum number of details in an event.
	maxDetails = 12
	// maxSeqGap is how far an event's Seq may exceed the last known Seq of the process that added it.
	// Without this limit, a faulty member could forge an event of another process with the largest possible
	// Seq, and all later events of that process would be ignored as duplicates.
	maxSeqGap = 1 << 20
	// maxOrigins bounds the number of processes that a log tracks. Above it, the log stops tracking
	// processes whose events have all been dropped.
	maxOrigins = 256
)

// Event records something that happened on a node.
type Event struct {
	Origin  uint64    `msgpack:"origin"` // a random ID of the process that added the event
	Seq     uint64    `msgpack:"seq"`    // counts the events of one Origin, from 1
	Node    string    `msgpack:"node"`   // the node's node ID at that time
	At      time.Time `msgpack:"time"`
	Level   int8      `msgpack:"severity"` // as in log/slog
	Name    string    `msgpack:"name"`
	Text    string    `msgpack:"text"`
	Details []string  `msgpack:"details"` // alternating names and values
}

// Known maps each origin to the Seq of its newest known event.
type Known map[uint64]uint64

// Log holds the most recent events. It is safe for concurrent use.
type Log struct {
	origin uint64

	mu          sync.Mutex // guards the fields below
	lastSeq     uint64     // Seq of this process's newest event
	events      []Event    // in order of arrival
	arrivals    uint64     // the number of events ever appended, including dropped ones
	known       Known
	windowStart time.Time      // start of the rate limit's window
	counts      map[string]int // this process's events in the window, by name
	changed     wait.Signal    // broadcast when an event arrives
}

// New returns an empty log. origin identifies this process.
func New(origin uint64) *Log { return &Log{origin: origin, known: make(Known)} }

// Add adds an event of this process, and sets its Origin and Seq. It drops the event if MaxPerMinute events
// with the same name were already added in the current minute, so that one kind of event cannot displace
// all others. So that readers know of the gap, the last event before the limit gets the detail omitted_until.
func (l *Log) Add(e Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e.At.Sub(l.windowStart).Abs() >= time.Minute {
		l.windowStart = e.At
		l.counts = make(map[string]int)
	}
	l.counts[e.Name]++
	if l.counts[e.Name] > MaxPerMinute {
		return
	}
	if l.counts[e.Name] == MaxPerMinute {
		until := l.windowStart.Add(time.Minute).UTC().Format(time.RFC3339)
		e.Details = append([]string{"omitted_until", until}, e.Details...) // first, because details are truncated
	}
	l.lastSeq++
	e.Origin = l.origin
	e.Seq = l.lastSeq
	l.append(e.truncated())
}

// truncated returns e with its strings and details cut to their limits.
func (e Event) truncated() Event {
	e.Node = truncate(e.Node)
	e.Name = truncate(e.Name)
	e.Text = truncate(e.Text)
	e.Details = slices.Clone(e.Details[:min(len(e.Details), 2*maxDetails)&^1])
	for i := range e.Details {
		e.Details[i] = truncate(e.Details[i])
	}
	return e
}

func truncate(s string) string {
	if len(s) <= maxTextLen {
		return s
	}
	s = s[:maxTextLen]
	for !utf8.ValidString(s) && len(s) > maxTextLen-utf8.UTFMax {
		s = s[:len(s)-1]
	}
	return s + "…"
}

// append adds an event. The caller holds mu.
func (l *Log) append(e Event) {
	if len(l.events) == Size {
		l.events = append(l.events[:0], l.events[1:]...)
	}
	l.events = append(l.events, e)
	l.arrivals++
	l.markKnown(e)
	l.changed.Broadcast()
}

// markKnown records that e has been seen. The caller holds mu.
func (l *Log) markKnown(e Event) {
	if !l.known.isTooFarAhead(e) {
		l.known[e.Origin] = e.Seq
	}
}

// isTooFarAhead reports whether e.Seq exceeds the last known Seq of its origin by more than maxSeqGap.
func (k Known) isTooFarAhead(e Event) bool {
	return e.Seq > k[e.Origin] && e.Seq-k[e.Origin] > maxSeqGap
}

// SetNode sets the node ID of the events that were added before this process had one.
func (l *Log) SetNode(node string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.events {
		if l.events[i].Node == "" {
			l.events[i].Node = node
		}
	}
}

// Known returns the newest Seq that this log has seen from each origin. Another node passes it to
// [Log.Missing] to find the events to send.
func (l *Log) Known() Known {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.known)
}

// Missing returns the events that are not in known, oldest first. It stops at about maxBytes, and leaves
// the rest for the next exchange.
func (l *Log) Missing(known Known, maxBytes int) (missing []Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.events {
		if e.Seq <= known[e.Origin] || known.isTooFarAhead(e) {
			continue
		}
		maxBytes -= e.size()
		if maxBytes < 0 && len(missing) > 0 {
			break
		}
		missing = append(missing, e)
	}
	return missing
}

func (e *Event) size() int {
	n := 64 + len(e.Node) + len(e.Name) + len(e.Text)
	for _, d := range e.Details {
		n += len(d) + 4
	}
	return n
}

// Merge adds events from other nodes, ignoring duplicates.
func (l *Log) Merge(events []Event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range events {
		if e.Seq <= l.known[e.Origin] || e.Origin == l.origin {
			continue
		}
		if len(l.events) == Size && e.At.Before(l.events[0].At) {
			l.markKnown(e) // probably a duplicate from a process that is no longer tracked
			continue
		}
		l.append(e.truncated())
	}
	if len(l.known) > maxOrigins {
		remaining := Known{l.origin: l.lastSeq}
		for _, e := range l.events {
			remaining[e.Origin] = l.known[e.Origin]
		}
		l.known = remaining
	}
}

// Since returns the events that arrived after the first skip arrivals, as far as the log still holds them,
// in order of arrival. total is the number of arrivals so far, to be passed as skip in the next call.
// changed is closed when the next event arrives.
func (l *Log) Since(skip uint64) (events []Event, total uint64, changed <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := min(uint64(len(l.events)), l.arrivals-min(skip, l.arrivals))
	return slices.Clone(l.events[uint64(len(l.events))-n:]), l.arrivals, l.changed.Next()
}
