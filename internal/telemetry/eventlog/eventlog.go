// Package eventlog keeps the recent events of a cluster on every node. Each node records its own
// events and exchanges them with the leader, so the last events of a dead node remain available.
package eventlog

import (
	"maps"
	"slices"
	"sync"
	"time"
	"unicode/utf8"
)

const (
	// Size is the number of events that a journal keeps.
	Size = 1000
	// MaxPerMinute is the maximum number of events with one name that a process adds within a
	// minute.
	MaxPerMinute = 30
	// maxText is the maximum length of a text in an event, in bytes.
	maxText = 500
	// maxDetails is the maximum number of an event's details.
	maxDetails = 12
	// maxStep is by how much the number of an event may exceed that of the last known event of its
	// process. A member with a fault could otherwise claim the largest number for another process,
	// and all later events of that process would count as known.
	maxStep = 1 << 20
	// maxOrigins is the number of processes from which on a journal forgets those whose events have
	// gone.
	maxOrigins = 256
)

// Event is something that has happened to a node.
type Event struct {
	Origin  uint64    `msgpack:"origin"` // the process that has added the event
	Seq     uint64    `msgpack:"seq"`    // among the events of that process, from 1 on
	Node    string    `msgpack:"node"`   // the server ID of the node at that time
	At      time.Time `msgpack:"time"`
	Level   int8      `msgpack:"severity"` // as in log/slog
	Name    string    `msgpack:"name"`
	Text    string    `msgpack:"text"`
	Details []string  `msgpack:"details"` // names and values in turn
}

// Known has the number of the newest known event of each process.
type Known map[uint64]uint64

// Journal has the latest events. It is safe for concurrent use.
type Journal struct {
	origin uint64

	mu      sync.Mutex // guards the fields below
	own     uint64     // the number of the newest own event
	events  []Event    // in the order of their arrival
	arrived uint64     // the number of events that have arrived
	known   Known
	minute  time.Time      // when names began
	names   map[string]int // own events since then, by their names
	changed chan struct{}  // closed when the next event arrives; nil: no caller waits
}

// New returns an empty journal. origin identifies this process.
func New(origin uint64) *Journal { return &Journal{origin: origin, known: make(Known)} }

// Add adds an event of this process. It sets the origin and the number. If there are too many
// events of one name, it ignores the rest of them, so that they do not push out all others.
func (j *Journal) Add(e Event) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if e.At.Sub(j.minute).Abs() >= time.Minute {
		j.minute, j.names = e.At, make(map[string]int)
	}
	if j.names[e.Name]++; j.names[e.Name] > MaxPerMinute {
		return
	}
	j.own++
	e.Origin, e.Seq = j.origin, j.own
	j.append(e.bounded())
}

// bounded returns an event whose texts are not too long.
func (e Event) bounded() Event {
	e.Node, e.Name, e.Text = short(e.Node), short(e.Name), short(e.Text)
	e.Details = slices.Clone(e.Details[:min(len(e.Details), 2*maxDetails)&^1])
	for i := range e.Details {
		e.Details[i] = short(e.Details[i])
	}
	return e
}

func short(s string) string {
	if len(s) <= maxText {
		return s
	}
	s = s[:maxText]
	for !utf8.ValidString(s) && len(s) > maxText-utf8.UTFMax {
		s = s[:len(s)-1]
	}
	return s + "…"
}

// append adds an event. The caller holds mu.
func (j *Journal) append(e Event) {
	if len(j.events) == Size {
		j.events = append(j.events[:0], j.events[1:]...)
	}
	j.events = append(j.events, e)
	j.arrived++
	j.learn(e)
	if j.changed != nil {
		close(j.changed)
		j.changed = nil
	}
}

// learn records that this journal has had an event. The caller holds mu.
func (j *Journal) learn(e Event) {
	if !j.known.isFar(e) {
		j.known[e.Origin] = e.Seq
	}
}

// isFar reports whether the number of an event is too high to be right, see maxStep.
func (k Known) isFar(e Event) bool { return e.Seq > k[e.Origin] && e.Seq-k[e.Origin] > maxStep }

// Name sets the node of the events that were added before this process had one.
func (j *Journal) Name(node string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for i := range j.events {
		if j.events[i].Node == "" {
			j.events[i].Node = node
		}
	}
}

// Known returns what this journal has had, for the journal of another node.
func (j *Journal) Known() Known {
	j.mu.Lock()
	defer j.mu.Unlock()
	return maps.Clone(j.known)
}

// Missing returns the events that another journal has not had, the oldest first. Their texts have
// at most about maxBytes. The other journal gets the rest the next time.
func (j *Journal) Missing(known Known, maxBytes int) (missing []Event) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, e := range j.events {
		if e.Seq <= known[e.Origin] || known.isFar(e) {
			continue
		}
		if maxBytes -= e.size(); maxBytes < 0 && len(missing) > 0 {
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

// Merge adds events of other nodes. It ignores those that this journal has had.
func (j *Journal) Merge(events []Event) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, e := range events {
		if e.Seq <= j.known[e.Origin] || e.Origin == j.origin {
			continue
		}
		if len(j.events) == Size && e.At.Before(j.events[0].At) {
			j.learn(e) // this journal has had it, and has forgotten its process
			continue
		}
		j.append(e.bounded())
	}
	if len(j.known) > maxOrigins {
		present := Known{j.origin: j.own}
		for _, e := range j.events {
			present[e.Origin] = j.known[e.Origin]
		}
		j.known = present
	}
}

// Since returns the events that have arrived after a number of events, in the order of their
// arrival, and the present number. changed is closed when the next event arrives.
func (j *Journal) Since(arrived uint64) (events []Event, now uint64, changed <-chan struct{}) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.changed == nil {
		j.changed = make(chan struct{})
	}
	fresh := min(uint64(len(j.events)), j.arrived-min(arrived, j.arrived))
	return slices.Clone(j.events[uint64(len(j.events))-fresh:]), j.arrived, j.changed
}
