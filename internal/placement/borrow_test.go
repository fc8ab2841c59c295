package placement

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// lendingCluster simulates a cluster in which the partitions and the replicated maps lend each other idle
// memory. Each side is guaranteed half of a node's memory. The last element of usage is for the replicated maps.
type lendingCluster struct {
	*testing.T
	members  []Member
	replicas [][]ProcessID
	usage    []Usage
}

func newLendingCluster(t *testing.T, nodes, factor int) *lendingCluster {
	l := &lendingCluster{T: t, members: membersIn(nodes, ""), usage: make([]Usage, 9)}
	l.replicas = Assign(make([][]ProcessID, 8), l.members, factor)
	l.settle()
	return l
}

func (l *lendingCluster) memory() *Memory {
	r, own := Replicated{Usage: l.usage[8], Share: nodeBytes / 2, Max: nodeBytes}, capacities(l.members)
	for _, m := range l.members {
		r.Nodes, own[m.ID] = append(r.Nodes, m.ID), nodeBytes/2
	}
	pinned := make([]Usage, 8)
	for p := range pinned {
		pinned[p] = Usage{Used: l.usage[p].Pinned, Pinned: l.usage[p].Pinned}
	}
	return NewMemory(own, pinned).With(r, capacities(l.members), l.usage[:8])
}

// step applies the next limits, which the replicas enforce unless they lag. It reports whether the limits
// changed.
func (l *lendingCluster) step(lags func() bool) (changed bool) {
	m := l.memory()
	for p, limit := range m.Limits(l.replicas) {
		u := &l.usage[p]
		changed = changed || limit != u.Limit
		u.Limit, u.Enforced = limit, max(limit, u.Enforced)
		if !lags() {
			u.Enforced, u.Used = limit, min(u.Used, limit)
		}
	}
	for _, n := range l.members {
		if free := m.free(l.replicas, n.ID, func(p int) int64 { return l.usage[p].Enforced }); free < 0 {
			l.Fatalf("%s lacks %d bytes: %v", n.ID, -free, l.usage)
		}
	}
	return changed
}

// settle fails the test unless the limits converge under constant demand.
func (l *lendingCluster) settle() {
	for range 12 {
		if !l.step(func() bool { return false }) {
			return
		}
	}
	l.Fatalf("the limits keep changing: %v", l.usage)
}

// fill grows the given partitions until none of them can grow.
func (l *lendingCluster) fill(partitions ...int) {
	for grew := true; grew; {
		grew = false
		for _, p := range partitions {
			u := &l.usage[p]
			u.Used = u.Limit
			if m := l.memory(); m.CanGrow(l.replicas, p, m.Next(p, u.Limit)) {
				u.Needed, grew = u.Limit+1, true
				l.settle()
				if u.Limit < u.Needed {
					l.Fatalf("partition %d never gets its memory: %v", p, l.usage)
				}
				u.Needed = 0
			}
		}
	}
}

func TestIdleMemoryIsLentAndReturned(t *testing.T) {
	testtier.Standard(t)
	partitions, replicated := []int{0, 1, 2, 3, 4, 5, 6, 7}, 8
	l := newLendingCluster(t, 2, 2)
	want := func(when string, lo, hi int64) {
		t.Helper()
		var sum int64
		for _, u := range l.usage {
			sum += u.Used
		}
		if got := l.usage[replicated].Used * 100 / nodeBytes; got < lo || got > hi || sum < nodeBytes*9/10 {
			t.Fatalf("%s, the replicated maps hold %d %%, want %d to %d: %v", when, got, lo, hi, l.usage)
		}
	}
	l.fill(replicated)
	want("alone", 90, 100)
	l.fill(partitions...)
	want("with full partitions", 50, 53)
	l.usage[replicated].Used = 0
	l.fill(partitions...)
	want("empty", 0, 0)
	l.fill(replicated)
	want("after refilling", 50, 50)
}

// The limits must converge and fit each node, while writes of any size wait for memory, maps are cleared,
// and replicas apply their limits late.
func TestLimitsSettleWithinTheBudget(t *testing.T) {
	testtier.Standard(t)
	r := rand.New(rand.NewPCG(9, 10))
	for range testtier.Pick(20, 300) {
		l := newLendingCluster(t, 1+r.IntN(5), 1+r.IntN(3))
		for range 40 {
			for range 1 + r.IntN(2) {
				u := &l.usage[min(r.IntN(11), 8)]
				u.Used = r.Int64N(2) * r.Int64N(u.Limit+1)
				u.Needed = u.Limit - u.Limit/8 + r.Int64N(nodeBytes>>r.IntN(8))
			}
			l.step(func() bool { return r.IntN(2) == 0 })
			l.step(func() bool { return false })
			l.settle()
			m := l.memory()
			for p := range l.usage {
				u := &l.usage[p]
				if u.Needed > u.Limit && m.CanGrow(l.replicas, p, m.Next(p, u.Limit)) {
					t.Fatalf("partition %d never gets its memory: %v", p, l.usage)
				}
			}
			for p := range l.usage {
				u := &l.usage[p]
				u.Used, u.Needed = max(u.Used, min(u.Needed, u.Limit)), 0
			}
			l.usage[r.IntN(9)].Used = 0
		}
	}
}

// A partition with pinned (non-evictable) entries must not get a second replica on a node whose share for
// partitions is full, even though the replicated maps leave memory idle there.
func TestPinnedReplicaDoesNotBorrow(t *testing.T) {
	l := newLendingCluster(t, 2, 1)
	for p := range 2 {
		l.usage[p] = Usage{Used: nodeBytes * 2 / 5, Pinned: nodeBytes * 2 / 5, Limit: nodeBytes * 2 / 5}
	}
	held := [][]ProcessID{{"n0"}, {"n1"}, {"n0"}, {"n1"}, {"n0"}, {"n1"}, {"n0"}, {"n1"}}
	if want := l.memory().Fit(held, l.members, 2); !slices.EqualFunc(want[:2], held[:2], slices.Equal) {
		t.Errorf("Fit() returned unexpected placement %v", want)
	}
}
