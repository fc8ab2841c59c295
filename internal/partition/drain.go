package partition

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/cluster"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/wait"
	"github.com/inelpandzic/imdgo/internal/wire"
)

const (
	// drainPause is the time between two questions whether this node may end.
	drainPause = 5 * time.Millisecond
	// maxDeaf is how long this node waits for a home leader that answers, if it knows of no
	// partition that only it has.
	maxDeaf = 500 * time.Millisecond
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

// errNotLooked is the answer of a home leader that does not know yet which nodes stay.
const errNotLooked = "the leader has not looked at the partitions yet"

// leave records that a node is about to close, and counts its partitions that the staying nodes
// could not go on with.
func (p *Partitions) leave(node string) response {
	l := &p.leaving
	number := p.looked.lastBegun()
	l.mu.Lock()
	defer l.mu.Unlock()
	t, _, _ := p.table.load()
	if l.stay == nil || t == nil {
		return response{Refused: errNotLooked}
	}
	l.nodes[node] = number
	l.stay = slices.DeleteFunc(l.stay, func(n string) bool { return n == node })
	r := response{NobodyStays: len(l.stay) == 0 && !l.spare}
	all := slices.Clone(l.next)
	for i := range t.Rows {
		all = append(all, t.Rows[i].Voters)
	}
	for _, voters := range all {
		moves := len(voters) > t.Copies // see withFiles
		if slices.Contains(voters, node) && (moves || !placement.Survives(voters, l.stay)) {
			r.Only++
		}
	}
	return r
}

// Drain has the home leader move the copies of this node to other nodes. It returns when that is
// done, when no other node stays, or when ctx ends. If all is not set, only the partitions count
// that the staying nodes could not go on with.
func (p *Partitions) Drain(ctx context.Context, all bool) error {
	m := p.member.Load()
	if m == nil {
		return nil
	}
	for began := time.Now(); ; wait.Pause(ctx, drainPause) {
		t, _, err := p.table.load()
		if t == nil {
			return err
		}
		held, only := 0, 0
		for i := range t.Rows {
			if r := &t.Rows[i]; r.isVoter(p.self(m)) {
				held++
				if len(r.Voters) == 1 {
					only++
				}
			}
		}
		if len(m.Home().Servers()) < 2 {
			return nil
		}
		r, err := p.askLeave(ctx, m)
		switch {
		case err == nil && (r.NobodyStays || r.Only == 0 && (!all || held == 0)):
			// even with held == 0, the leader may be about to give this node a partition
			return nil
		case err != nil && only == 0 && !all && time.Since(began) > maxDeaf:
			return nil
		case ctx.Err() != nil:
			return fmt.Errorf("handing over %d partitions: %w", held, ctx.Err())
		}
	}
}

// askLeave tells the home leader that this node is about to close.
func (p *Partitions) askLeave(ctx context.Context, m *cluster.Member) (response, error) {
	leader, ok := m.Home().Leader()
	if !ok {
		return response{}, errors.New("no leader")
	}
	r, err := p.exchange(ctx, m, string(wire.Address(leader.Addr, leader.Incarnation)), &request{
		Ask:   askLeave,
		Items: []item{{Nodes: []string{p.self(m)}}},
	})
	if err == nil && r.Refused != "" { // this node leads
		err = errors.New(r.Refused)
	}
	return r, err
}
