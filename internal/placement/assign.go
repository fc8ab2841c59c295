package placement

import (
	"cmp"
	"slices"
)

// Member is a node that can hold partitions.
type Member struct {
	ID   ProcessID
	Zone string // a partition's replicas are spread over zones, as far as balance allows
}

// Assign returns the nodes that should hold each partition. held lists the nodes that currently hold each
// partition. members lists the live nodes that are not leaving.
//
// Each partition gets factor replicas, or one per member if there are fewer members. The first goal is an
// equal number of replicas on all nodes, because the node with the most replicas limits the size of all
// partitions on it. The second goal is zone diversity, and the third is to move as few replicas as
// possible.
func Assign(held [][]ProcessID, members []Member, factor int) [][]ProcessID {
	a := assignment{members: members, replicaCounts: make([]int, len(members)), replicas: make([][]int, len(held))}
	for p, ids := range held {
		for _, id := range ids {
			if n := slices.IndexFunc(members, func(m Member) bool { return m.ID == id }); n >= 0 {
				a.add(p, n)
			}
		}
	}
	for p := range held {
		for len(a.replicas[p]) > factor {
			a.remove(p, a.worstNode(p))
		}
	}
	for range min(factor, len(members)) { // every partition gets one replica before any gets a second
		for p := range held {
			if len(a.replicas[p]) < min(factor, len(members)) {
				a.add(p, a.bestNode(p, -1))
			}
		}
	}
	for a.rebalance(0) || a.rebalance(factor) || a.spreadOverZones() {
	}
	assigned := make([][]ProcessID, len(held))
	for p, nodes := range a.replicas {
		for _, n := range nodes {
			assigned[p] = append(assigned[p], members[n].ID)
		}
	}
	return assigned
}

// assignment is Assign's working state. It identifies nodes by their index in members.
type assignment struct {
	members       []Member
	replicaCounts []int   // the number of replicas on each node
	replicas      [][]int // the nodes that hold each partition
}

func (a *assignment) add(p, n int) {
	a.replicas[p] = append(a.replicas[p], n)
	a.replicaCounts[n]++
}

func (a *assignment) remove(p, n int) {
	a.replicas[p] = slices.DeleteFunc(a.replicas[p], func(h int) bool { return h == n })
	a.replicaCounts[n]--
}

func (a *assignment) replace(p, from, to int) {
	a.replicas[p][slices.Index(a.replicas[p], from)] = to
	a.replicaCounts[from]--
	a.replicaCounts[to]++
}

// zonePeers counts the replicas of partition p in node n's zone, other than those on n and except.
func (a *assignment) zonePeers(p, n, except int) (count int) {
	for _, h := range a.replicas[p] {
		if h != except && h != n && a.members[h].Zone == a.members[n].Zone {
			count++
		}
	}
	return count
}

// bestNode returns the best node for a new replica of p, or -1 if every node holds one. replaced is the node
// whose replica is moving, or -1.
func (a *assignment) bestNode(p, replaced int) int {
	best := -1
	for n := range a.members {
		if !slices.Contains(a.replicas[p], n) &&
			(best < 0 || cmp.Or(cmp.Compare(a.zonePeers(p, n, replaced), a.zonePeers(p, best, replaced)),
				cmp.Compare(a.replicaCounts[n], a.replicaCounts[best])) < 0) {
			best = n
		}
	}
	return best
}

// worstNode returns the node whose replica of p should be removed first.
func (a *assignment) worstNode(p int) int {
	return slices.MaxFunc(a.replicas[p], func(n, m int) int {
		return cmp.Or(cmp.Compare(a.zonePeers(p, n, n), a.zonePeers(p, m, m)),
			cmp.Compare(a.replicaCounts[n], a.replicaCounts[m]))
	})
}

// spreadOverZones moves one replica to a zone with fewer replicas of its partition, provided that other moves can then
// equalize the nodes' replica counts again. It returns false if there is no such replica.
func (a *assignment) spreadOverZones() bool {
	type move struct {
		zone     string
		to, gain int
	}
	tried := make(map[move]bool) // if a move fails, so do equivalent ones
	for p, replicas := range a.replicas {
		for _, from := range replicas {
			to := a.bestNode(p, from)
			if to < 0 {
				continue
			}
			m := move{a.members[from].Zone, to, a.zoneGain(p, from, to)}
			if m.gain <= 0 || tried[m] {
				continue
			}
			tried[m] = true
			b := assignment{a.members, slices.Clone(a.replicaCounts), nil}
			for _, nodes := range a.replicas {
				b.replicas = append(b.replicas, slices.Clone(nodes))
			}
			b.replace(p, from, to)
			for b.rebalance(0) || b.rebalance(m.gain-1) {
			}
			if slices.Max(b.replicaCounts)-slices.Min(b.replicaCounts) < 2 && b.zonePairs() < a.zonePairs() {
				*a = b
				return true
			}
		}
	}
	return false
}

// zonePairs returns the sum of zonePeers over all replicas. Lower values mean better zone diversity.
func (a *assignment) zonePairs() (count int) {
	for p, replicas := range a.replicas {
		for _, n := range replicas {
			count += a.zonePeers(p, n, n)
		}
	}
	return count
}

// zoneGain returns by how much zonePeers decreases if partition p's replica moves between the given nodes.
func (a *assignment) zoneGain(p, from, to int) int {
	return a.zonePeers(p, from, from) - a.zonePeers(p, to, from)
}

// rebalance moves one replica to a node that holds at least two fewer than the source. It returns false if
// no such move exists.
//
// A move may raise a replica's zonePeers by at most maxLoss. If that rules out the direct move, rebalance
// searches for a chain: one replica moves from the first node to a second, another from there to a third, and
// so on.
func (a *assignment) rebalance(maxLoss int) bool {
	fullest := make([]int, len(a.members))
	for n := range fullest {
		fullest[n] = n
	}
	slices.SortStableFunc(fullest, func(n, m int) int { return a.replicaCounts[m] - a.replicaCounts[n] })
	for _, full := range fullest {
		if a.replicaCounts[full]-slices.Min(a.replicaCounts) < 2 {
			break
		}
		type move struct{ p, from int }
		moves := map[int]move{full: {}} // the move that leads to each node
		queue := []int{full}
		for i := 0; i < len(queue); i++ {
			to := queue[i]
			if a.replicaCounts[to] <= a.replicaCounts[full]-2 {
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
				if p := a.bestPartitionToMove(to, n); p >= 0 && a.zoneGain(p, to, n) >= -maxLoss {
					moves[n] = move{p, to}
					queue = append(queue, n)
				}
			}
		}
	}
	return false
}

// bestPartitionToMove returns the partition with the highest gain for a move between two nodes, or -1 if no replica can
// move.
func (a *assignment) bestPartitionToMove(from, to int) int {
	best := -1
	for p, replicas := range a.replicas {
		canMove := slices.Contains(replicas, from) && !slices.Contains(replicas, to)
		if canMove && (best < 0 || a.zoneGain(p, from, to) > a.zoneGain(best, from, to)) {
			best = p
		}
	}
	return best
}
