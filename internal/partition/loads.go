package partition

import (
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/command"
	"github.com/inelpandzic/imdgo/internal/wire"
)

const (
	// renewPause is the time between two claims of a node that loads a value. Without another
	// claim, the claim ends after maxClaim.
	renewPause = 300 * time.Millisecond
	maxClaim   = time.Second
)

// Load is a question to the leader of a partition about a value that is missing.
type Load struct {
	Type command.MapType
	Map  string
	Key  string
	Step LoadStep
	// Waited is how long the node has waited while others loaded the value.
	Waited time.Duration
	// Failed says that the load has ended without a value, as the loads of other nodes may.
	Failed bool
	Node   wire.Incarnation `msgpack:"-"` // that asks, from the session
}

// LoadStep says what a node wants. The numbers are on the wire: new ones are only appended.
type LoadStep uint8

const (
	// LoadLook asks whether there is a value by now.
	LoadLook LoadStep = iota + 1
	// LoadClaim also asks to load the value, and to let no other node do so. If another one does,
	// the leader answers when it has finished.
	LoadClaim
	// LoadRenew says that the load still runs.
	LoadRenew
	// LoadEnd says that it has ended.
	LoadEnd
)

// LoadState is what the leader knows about a missing value.
type LoadState struct {
	Found   bool   // there is a value
	Claimed bool   // the node that asks may load the value
	Failed  bool   // the load for which the node has waited has failed: all such nodes load the value now
	Changed uint64 // the version of the last change of the key
	Now     uint64 // the version of the last write in the partition
	Index   uint64 // of the log; a later read sees this state
}

// loads has the values that nodes are loading, on the leader of their partition. If the leader
// changes, two nodes may load the same value.
type loads struct {
	mu     sync.Mutex // guards claims
	claims map[[2]string]*claim
	full   int // the number of claims at which the expired ones are removed
}

// claim is the right of one node to load a value.
type claim struct {
	by     wire.Incarnation // 0: the last load has failed, and no node has claimed the value since
	until  time.Time
	ended  chan struct{}
	failed time.Time // when a load of the value has failed
}

// take gives a node the claim to a value, unless another node has it. Then take returns a channel
// that is closed when that claim ends.
func (l *loads) take(q *Load) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := [2]string{q.Map, q.Key}
	c := l.claims[k]
	if c != nil && c.by != 0 && c.by != q.Node && time.Now().Before(c.until) {
		return c.ended
	}
	if c == nil || c.by != q.Node {
		var failed time.Time
		if c != nil {
			failed = c.failed
		}
		l.drop(k)
		l.sweep()
		c = &claim{by: q.Node, ended: make(chan struct{}), failed: failed}
		if l.claims == nil {
			l.claims = make(map[[2]string]*claim)
		}
		l.claims[k] = c
	}
	c.until = time.Now().Add(maxClaim)
	return nil
}

// sweep removes expired claims, whose nodes have died or never got the answer. The caller holds mu.
func (l *loads) sweep() {
	if len(l.claims) < l.full {
		return
	}
	for k, c := range l.claims {
		if time.Now().After(c.until) {
			l.drop(k)
		}
	}
	l.full = max(100, 2*len(l.claims))
}

// drop ends a claim. The caller holds mu.
func (l *loads) drop(k [2]string) {
	if c := l.claims[k]; c != nil {
		close(c.ended)
		delete(l.claims, k)
	}
}

// end ends the claim of a node. The leader remembers a failure, because the nodes that wait ask
// again.
func (l *loads) end(q *Load) {
	l.mu.Lock()
	defer l.mu.Unlock()
	k := [2]string{q.Map, q.Key}
	if c := l.claims[k]; c != nil && c.by == q.Node {
		l.drop(k)
		if q.Failed {
			l.claims[k] = &claim{until: time.Now().Add(maxClaim), ended: make(chan struct{}), failed: time.Now()}
		}
	}
}

// hasFailed reports whether a load of the value has failed while a node waited.
func (l *loads) hasFailed(q *Load) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.claims[[2]string{q.Map, q.Key}]
	return c != nil && time.Since(c.failed) < q.Waited
}
