package placement

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// loads returns the number of replicas on each member, and the number of replicas that moved.
func loads(held, assigned [][]ProcessID, members []Member) (loads []int, moves int) {
	loads = make([]int, len(members))
	for p, ids := range assigned {
		for _, id := range ids {
			loads[slices.IndexFunc(members, func(m Member) bool { return m.ID == id })]++
			if !slices.Contains(held[p], id) {
				moves++
			}
		}
	}
	return loads, moves
}

// membersIn returns n members, assigned to the zones round-robin.
func membersIn(n int, zones ...string) []Member {
	members := make([]Member, n)
	for i := range members {
		members[i] = Member{ID: ProcessID(fmt.Sprint("n", i)), Zone: zones[i%len(zones)]}
	}
	return members
}

func TestAssignBalancesWithFewMoves(t *testing.T) {
	testtier.Standard(t)
	r := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		factor, members := 1+r.IntN(3), membersIn(1+r.IntN(9), "")
		held := make([][]ProcessID, 16)
		for range 20 {
			before := slices.Clone(members)
			if joins := r.IntN(2) == 0; joins || len(members) == 1 {
				members = append(members, Member{ID: ProcessID(fmt.Sprint("new", r.Uint32()))})
			} else {
				gone := r.IntN(len(members))
				members = slices.Delete(slices.Clone(members), gone, gone+1)
			}
			assigned := Assign(held, members, factor)
			now, moves := loads(held, assigned, members)
			for p, ids := range assigned {
				slices.Sort(ids)
				if len(slices.Compact(slices.Clone(ids))) != min(factor, len(members)) {
					t.Fatalf("partition %d has replicas %v on %d members, want min(factor, members) distinct nodes",
						p, ids, len(members))
				}
			}
			if slices.Max(now)-slices.Min(now) > 1 {
				t.Fatalf("the members hold %v replicas, want counts that differ by at most 1", now)
			}
			minMoves := 0
			for i, m := range members {
				had := 0
				for _, ids := range held {
					if slices.Contains(ids, m.ID) {
						had++
					}
				}
				minMoves += max(0, now[i]-had)
			}
			if joined := len(members) > len(before); joined && moves != minMoves || moves > minMoves+3 {
				t.Errorf("%d replicas moved from %v to %v, want %d", moves, before, members, minMoves)
			}
			held = assigned
		}
	}
}

func TestAssignSpreadsOverZones(t *testing.T) {
	for _, test := range []struct {
		members []Member
		factor  int
		maxLoad int // replicas on one node
	}{
		{membersIn(6, "a", "b", "c"), 3, 8},
		{membersIn(6, "a", "b", "c"), 2, 6},
		{membersIn(7, "a", "a", "a", "b", "b", "c", "c"), 2, 5},
		{membersIn(5, "a", "a", "b", "c", "c"), 2, 7},
	} {
		held, zoneOf := make([][]ProcessID, 16), make(map[ProcessID]string)
		for i, m := range test.members { // the nodes join one at a time
			zoneOf[m.ID] = m.Zone
			held = Assign(held, test.members[:i+1], test.factor)
		}
		for p, ids := range held {
			zones := make(map[string]bool)
			for _, id := range ids {
				zones[zoneOf[id]] = true
			}
			if len(zones) != test.factor {
				t.Errorf("partition %d is on %v, in %d zones, want one zone per replica", p, ids, len(zones))
			}
		}
		if now, _ := loads(held, held, test.members); slices.Max(now) > test.maxLoad {
			t.Errorf("%v hold %v replicas, want at most %d", test.members, now, test.maxLoad)
		}
	}
}

// Replicas move one at a time, in any order, and the leader reassigns after each move. Eventually the load
// is balanced, and only as many partitions are confined to one zone as balance requires.
func TestAssignPrefersBalanceToZones(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for range testtier.Pick(6, 60) {
		held, factor, zones := make([][]ProcessID, 16<<r.IntN(2)), 2+r.IntN(2), 2+r.IntN(2)
		var members []Member
		zoneOf, size := make(map[ProcessID]string), make(map[string]int)
		for i := range 9 {
			m := Member{ProcessID(fmt.Sprint("n", i)), fmt.Sprint(r.IntN(zones))}
			members, zoneOf[m.ID] = append(members, m), m.Zone
			size[m.Zone]++
			settle(t, r, held, func() [][]ProcessID { return Assign(held, members, factor) })
			if now, _ := loads(held, held, members); slices.Max(now)-slices.Min(now) > 1 {
				t.Fatalf("%v hold %v replicas, want counts that differ by at most 1", members, now)
			}
			n, all := len(members), len(held)*min(factor, len(members))
			others := n - slices.Max(slices.Collect(maps.Values(size)))
			inOne, want := 0, max(0, len(held)-others*(all/n)-min(others, all%n))
			for _, ids := range held {
				if !slices.ContainsFunc(ids, func(id ProcessID) bool { return zoneOf[id] != zoneOf[ids[0]] }) {
					inOne++
				}
			}
			if inOne != want {
				t.Fatalf("%v: %d partitions are in one zone, want %d: %v", members, inOne, want, held)
			}
		}
	}
}

// settle moves one replica at a time until held matches the result of decide.
func settle(t *testing.T, r *rand.Rand, held [][]ProcessID, decide func() [][]ProcessID) {
	t.Helper()
	for range 200 {
		want, order := decide(), r.Perm(len(held))
		i := slices.IndexFunc(order, func(p int) bool {
			return !slices.Equal(slices.Sorted(slices.Values(held[p])), slices.Sorted(slices.Values(want[p])))
		})
		if i < 0 {
			return
		}
		p := order[i]
		var reports []Report
		added := slices.IndexFunc(want[p], func(n ProcessID) bool { return !slices.Contains(held[p], n) })
		for _, n := range slices.Concat(held[p], want[p][max(added, 0):added+1]) {
			reports = append(reports, Report{Node: n})
		}
		if next, ok := (Row{Voters: held[p]}).Next(want[p], reports); ok {
			want[p] = next.Voters
		}
		held[p] = want[p]
	}
	t.Fatalf("placement does not converge: %v", held)
}
