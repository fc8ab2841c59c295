package placement

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

const nodeBytes = 1 << 20

func capacities(members []Member) map[ProcessID]int64 {
	capacity := make(map[ProcessID]int64)
	for _, m := range members {
		capacity[m.ID] = nodeBytes
	}
	return capacity
}

// Random partitions grow and are cleared, and their replicas apply new limits late.
func TestLimitsNeverExceedNodeCapacity(t *testing.T) {
	testtier.Standard(t)
	r := rand.New(rand.NewPCG(5, 6))
	for range 20 {
		members, usage := membersIn(1+r.IntN(6), ""), make([]Usage, 16)
		replicas := Assign(make([][]ProcessID, 16), members, 1+r.IntN(3))
		reconcile := func(late bool) {
			m := NewMemory(capacities(members), usage)
			for p, limit := range m.Limits(replicas) {
				u := &usage[p]
				u.Limit, u.Enforced = limit, max(limit, u.Enforced)
				if !late || r.IntN(2) == 0 {
					u.Enforced, u.Used = limit, min(u.Used, limit)
				}
			}
			for _, n := range members {
				if free := m.free(replicas, n.ID, func(p int) int64 { return usage[p].Enforced }); free < 0 {
					t.Fatalf("enforced limits exceed the capacity of %s by %d bytes: %v", n.ID, -free, usage)
				}
			}
		}
		reconcile(false)
		for range 40 {
			p := r.IntN(1 + r.IntN(16))
			u := &usage[p]
			u.Used, u.Needed = u.Limit, u.Limit+1
			promised := NewMemory(capacities(members), usage).CanGrow(replicas, p, u.Next())
			reconcile(true)
			reconcile(false)
			reconcile(false)
			if promised && u.Limit < u.Needed {
				t.Fatalf("partition %d never gets its memory: %v", p, usage)
			}
			u.Needed, usage[r.IntN(16)].Used = 0, 0
		}
	}
}

// Pinned entries of different sizes fill the nodes. Then nodes leave, as long as one replica of each
// partition still fits.
func TestLastReplicasFit(t *testing.T) {
	r := rand.New(rand.NewPCG(7, 8))
	for range testtier.Pick(20, 200) {
		factor := 2 + r.IntN(2)
		members, usage := membersIn(factor*(1+r.IntN(3)), ""), make([]Usage, 16)
		held, capacity := Assign(make([][]ProcessID, 16), members, factor), capacities(members)
		for range 1000 {
			p := r.IntN(16)
			if size := usage[p].Used + nodeBytes/128; NewMemory(capacity, usage).CanGrow(held, p, size) {
				usage[p] = Usage{Used: size, Pinned: size, Limit: size}
			}
		}
		m := NewMemory(capacity, usage)
		for n := len(members) - 1; n >= len(members)/factor; n-- {
			settle(t, r, held, func() [][]ProcessID {
				want := m.Fit(held, members[:n], factor)
				for p := range want {
					i := slices.IndexFunc(want[p], func(n ProcessID) bool { return !slices.Contains(held[p], n) })
					if i >= 0 && !m.CanReceive(held, p, want[p][i]) {
						want[p] = held[p]
					}
				}
				return want
			})
			for i, node := range members {
				free := m.free(held, node.ID, func(p int) int64 { return usage[p].Used })
				if free < -Reserve(nodeBytes) || i >= n && free != nodeBytes {
					t.Fatalf("with %d nodes, %s has %d free bytes: %v", n, node.ID, free, held)
				}
			}
		}
	}
}

// n1 holds the fewest replicas, but lacks the memory for a second large partition.
func TestMissingReplicaAvoidsEviction(t *testing.T) {
	members, large := membersIn(4, ""), Usage{Used: nodeBytes * 2 / 3}
	m := NewMemory(capacities(members), []Usage{large, large, {}, {}})
	want := m.Fit([][]ProcessID{{"n0"}, {"n1", "n2"}, {"n3", "n0"}, {"n3", "n2"}}, members, 2)
	if !slices.Equal(want[0], []ProcessID{"n0", "n3"}) {
		t.Errorf("Fit() returned unexpected placement %v", want)
	}
}

func TestBogusUsageCannotExceedCapacity(t *testing.T) {
	m := NewMemory(capacities(membersIn(1, "")), []Usage{{MaxBytes, MaxBytes, MaxBytes, MaxBytes, 1}})
	if limit := m.Limits([][]ProcessID{{"n0"}})[0]; limit > nodeBytes {
		t.Errorf("the limit is %d, want at most nodeBytes", limit)
	}
}

func TestLostPartitionDisplacesNoReplica(t *testing.T) {
	members, large := membersIn(2, ""), Usage{Used: nodeBytes, Pinned: nodeBytes}
	want := NewMemory(capacities(members), []Usage{large, large}).Fit([][]ProcessID{nil, {"n0", "n1"}}, members, 2)
	if len(want[0]) == 0 || len(want[1]) != 2 {
		t.Errorf("Fit() returned unexpected placement %v", want)
	}
}

// All four partitions are full, and so are the replicated maps. Equal limits would give the first partition no more
// than its pinned entries, and every write of an evictable one would fail.
func TestPartitionHasRoomBeyondItsPinnedEntries(t *testing.T) {
	const share, pinned = nodeBytes / 2, nodeBytes / 5
	node := []ProcessID{"n0"}
	replicas := [][]ProcessID{node, node, node, node}
	const rest = (share - pinned) / 3
	usage := []Usage{{Used: pinned, Pinned: pinned, Limit: pinned},
		{Used: rest, Limit: rest}, {Used: rest, Limit: rest}, {Used: rest, Limit: rest}}
	replicated := Replicated{Used: share, Limit: share, Share: share, Max: nodeBytes, Nodes: node}
	pinnedOnly := NewMemory(map[ProcessID]int64{"n0": share}, []Usage{usage[0], {}, {}, {}})
	m := pinnedOnly.With(replicated, map[ProcessID]int64{"n0": nodeBytes}, usage)
	for range 2 { // the first call takes the memory from the others
		for p, limit := range m.Limits(replicas) {
			u := &m.usage[p]
			u.Limit = limit
			u.Used = min(u.Used, limit)
		}
	}
	if limit := m.usage[0].Limit; limit < pinned+pinned/8 {
		t.Errorf("the limit is %d, want an eighth more than the pinned %d bytes", limit, pinned)
	}
	if m.CanGrow(replicas, 1, m.Next(1, m.usage[1].Limit)) {
		t.Error("another partition can grow into that room, so its writes would wait for it in vain")
	}
}
