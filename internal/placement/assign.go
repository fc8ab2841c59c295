package placement

import (
	"cmp"
	"slices"
)

// Member is a node that can hold partitions.
type Member struct {
	ID   string
	Zone string // copies of a partition are in different zones where equal shares allow it
}

// Assign returns the nodes that shall hold each partition. held has the nodes that hold each
// partition now. members has the nodes that live and stay.
//
// Each partition gets as many copies as wanted, or as there are members. Equal numbers of copies
// on all nodes come first, because the fullest node limits its partitions. Then come different
// zones, then few moves. If a node joins, as few copies as possible move.
func Assign(held [][]string, members []Member, copies int) [][]string {
	a := assignment{members: members, loads: make([]int, len(members)), holders: make([][]int, len(held))}
	for p, ids := range held {
		for _, id := range ids {
			if n := slices.IndexFunc(members, func(m Member) bool { return m.ID == id }); n >= 0 {
				a.add(p, n)
			}
		}
	}
	for p := range held {
		for len(a.holders[p]) > copies {
			a.remove(p, a.worst(p))
		}
	}
	for range min(copies, len(members)) { // a second copy of a partition comes after the first copy of all
		for p := range held {
			if len(a.holders[p]) < min(copies, len(members)) {
				a.add(p, a.best(p, -1))
			}
		}
	}
	for a.level(0) || a.level(copies) || a.spread() {
	}
	assigned := make([][]string, len(held))
	for p, nodes := range a.holders {
		for _, n := range nodes {
			assigned[p] = append(assigned[p], members[n].ID)
		}
	}
	return assigned
}

// assignment has the nodes by their places among the members.
type assignment struct {
	members []Member
	loads   []int   // the number of copies on each node
	holders [][]int // the nodes that hold each partition
}

func (a *assignment) add(p, n int) {
	a.holders[p] = append(a.holders[p], n)
	a.loads[n]++
}

func (a *assignment) remove(p, n int) {
	a.holders[p] = slices.DeleteFunc(a.holders[p], func(h int) bool { return h == n })
	a.loads[n]--
}

func (a *assignment) replace(p, from, to int) {
	a.holders[p][slices.Index(a.holders[p], from)] = to
	a.loads[from]--
	a.loads[to]++
}

// neighbours returns how many holders of a partition, apart from one, are in the zone of a node.
func (a *assignment) neighbours(p, n, apart int) (count int) {
	for _, h := range a.holders[p] {
		if h != apart && h != n && a.members[h].Zone == a.members[n].Zone {
			count++
		}
	}
	return count
}

// best returns the node that should hold the next copy of a partition, or replace one of the
// holders, -1 if all hold the partition.
func (a *assignment) best(p, replaced int) int {
	best := -1
	for n := range a.members {
		if !slices.Contains(a.holders[p], n) &&
			(best < 0 || cmp.Or(cmp.Compare(a.neighbours(p, n, replaced), a.neighbours(p, best, replaced)),
				cmp.Compare(a.loads[n], a.loads[best])) < 0) {
			best = n
		}
	}
	return best
}

// worst returns the holder that a partition should do without.
func (a *assignment) worst(p int) int {
	return slices.MaxFunc(a.holders[p], func(n, m int) int {
		return cmp.Or(cmp.Compare(a.neighbours(p, n, n), a.neighbours(p, m, m)), cmp.Compare(a.loads[n], a.loads[m]))
	})
}

// spread moves one copy to a zone with fewer copies of its partition, if other moves then make the
// shares equal again. It returns false if there is no such copy.
func (a *assignment) spread() bool {
	type move struct {
		zone     string
		to, gain int
	}
	tried := make(map[move]bool) // moves that are alike fail alike
	for p, holders := range a.holders {
		for _, from := range holders {
			to := a.best(p, from)
			if to < 0 {
				continue
			}
			m := move{a.members[from].Zone, to, a.gain(p, from, to)}
			if m.gain <= 0 || tried[m] {
				continue
			}
			tried[m] = true
			b := assignment{a.members, slices.Clone(a.loads), nil}
			for _, nodes := range a.holders {
				b.holders = append(b.holders, slices.Clone(nodes))
			}
			for b.replace(p, from, to); b.level(0) || b.level(m.gain-1); {
			}
			if slices.Max(b.loads)-slices.Min(b.loads) < 2 && b.pairs() < a.pairs() {
				*a = b
				return true
			}
		}
	}
	return false
}

// pairs counts the neighbours of all copies.
func (a *assignment) pairs() (count int) {
	for p, holders := range a.holders {
		for _, n := range holders {
			count += a.neighbours(p, n, n)
		}
	}
	return count
}

// gain returns how many neighbours a copy loses by a move.
func (a *assignment) gain(p, from, to int) int {
	return a.neighbours(p, from, from) - a.neighbours(p, to, from)
}

// level moves one copy from a node to another one that has at least two copies less. It returns
// false if there are no such nodes.
//
// A move may give a copy at most loss more neighbours. If that forbids the direct move, one copy
// goes from the first node to a second one, another copy from there to a third one, and so on.
func (a *assignment) level(loss int) bool {
	fullest := make([]int, len(a.members))
	for n := range fullest {
		fullest[n] = n
	}
	slices.SortStableFunc(fullest, func(n, m int) int { return a.loads[m] - a.loads[n] })
	for _, full := range fullest {
		if a.loads[full]-slices.Min(a.loads) < 2 {
			break
		}
		type move struct{ p, from int }
		moves := map[int]move{full: {}} // the move that leads to each node
		queue := []int{full}
		for i := 0; i < len(queue); i++ {
			to := queue[i]
			if a.loads[to] <= a.loads[full]-2 {
				for to != full {
					m := moves[to]
					a.replace(m.p, m.from, to)
					to = m.from
				}
				return true
			}
			for n := range a.members {
				if _, seen := moves[n]; seen {
					continue
				}
				if p := a.movable(to, n); p >= 0 && a.gain(p, to, n) >= -loss {
					moves[n] = move{p, to}
					queue = append(queue, n)
				}
			}
		}
	}
	return false
}

// movable returns the partition that gains most if its copy moves from one node to another, -1 if
// no copy can move.
func (a *assignment) movable(from, to int) int {
	best := -1
	for p, holders := range a.holders {
		if slices.Contains(holders, from) && !slices.Contains(holders, to) &&
			(best < 0 || a.gain(p, from, to) > a.gain(best, from, to)) {
			best = p
		}
	}
	return best
}
