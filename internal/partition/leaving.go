package partition

import (
	"slices"
	"sync"

	"github.com/inelpandzic/imdgo/internal/placement"
)

// leaving has the nodes that are about to close, as the home leader knows them. If all nodes with a
// partition close at the same time, each of them could rely on the others.
type leaving struct {
	mu    sync.Mutex     // guards the fields below
	nodes map[string]int // the number of the last look that had begun when the node told so
	// the nodes that have answered the last look, and were not about to close; nil: this node does
	// not lead, or has not looked yet
	stay  []string
	next  [][]string // the voters of generations that are on their way into the table
	spare bool       // there is a slow node, which the next look takes if no other one stays
}

// begin records the voters of a generation that is about to begin. It returns false if they may all
// be closing, and have relied on another node. Then the home leader has to look again.
func (l *leaving) begin(voters, former []string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	mayClose := func(v string) bool { return !slices.Contains(former, v) && !slices.Contains(l.stay, v) }
	if len(l.stay) > 0 && !placement.Survives(voters, l.stay) &&
		(slices.ContainsFunc(voters, mayClose) || placement.Survives(former, l.stay)) {
		return false
	}
	l.next = append(l.next, voters)
	return true
}

// looked records a look. If the node has taken its decision back, it is in stay again.
func (l *leaving) looked(number int, k *look) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stay, l.next = []string{}, nil
	l.spare = slices.ContainsFunc(k.slow, func(node string) bool { return !k.lives(node) })
	for _, m := range k.living {
		if _, answered := k.nodes[m.ID]; !answered || slices.Contains(k.draining, m.ID) {
			continue // a node that is ending may still answer pings
		}
		if told, ok := l.nodes[m.ID]; ok && told >= number {
			continue
		}
		delete(l.nodes, m.ID)
		l.stay = append(l.stay, m.ID)
	}
}

// reset forgets everything when this node does not lead any more.
func (l *leaving) reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.nodes, l.stay = make(map[string]int), nil
}

// looked is the result of the home leader's last look at all partitions.
type looked struct {
	mu       sync.Mutex // guards the fields below
	begun    int        // the number of looks that have begun
	finished int        // the number of the last look that has finished
	missing  string     // "": all partitions had all of their copies then
	next     chan struct{}
}

// begin counts a look, and returns its number.
func (l *looked) begin() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.begun++
	return l.begun
}

// finish records the result of a look.
func (l *looked) finish(number int, missing string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.finished, l.missing = number, missing
	if l.next != nil {
		close(l.next)
		l.next = nil
	}
}

// after returns the result of a look that began after the one with a number, or a channel that is
// closed after the next look.
func (l *looked) after(number int) (missing string, next <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.finished > number {
		return l.missing, nil
	}
	if l.next == nil {
		l.next = make(chan struct{})
	}
	return "", l.next
}

// lastBegun returns the number of the last look that has begun.
func (l *looked) lastBegun() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.begun
}
