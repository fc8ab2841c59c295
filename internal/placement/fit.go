package placement

import (
	"cmp"
	"slices"
)

// Reserve returns by how much the last replicas of entries that are never evicted may exceed the
// [PinnedCapacity] of a node.
func Reserve(capacity int64) int64 { return capacity / 4 }

// PinnedCapacity returns how much of the partitions' share for entries may be filled with entries that
// are never evicted. Their [Reserve] fits into the rest of that share and the partitions' node-local
// share, so it borrows nothing from the replicated maps.
func PinnedCapacity(entries, local int64) int64 { return max(min(entries, (entries+local)/5*4), 0) }

// plan has the nodes that shall hold each partition.
type plan struct {
	*Memory
	holders [][]string
	settled map[int]bool // the partitions that get no further copy this time
}

// Fit is [Assign] within the memory of the nodes. held has the living nodes of each partition.
//
//   - The last copy of a partition comes first. Further copies of other partitions make room.
//   - A missing copy evicts entries if no node has room. It stays missing if that is not enough.
//   - A copy that only moves evicts nothing. It stays until the next node has room.
func (m *Memory) Fit(held [][]string, members []Member, copies int) [][]string {
	want := Assign(held, members, copies)
	f := plan{m, make([][]string, len(held)), make(map[int]bool)}
	var staying []string
	for _, member := range members {
		staying = append(staying, member.ID)
	}
	for p := range held {
		f.settled[p] = len(held[p]) == 0 // no node makes room for a partition without a living copy
		f.extend(p, copies, slices.Concat(want[p], staying), func(n string) bool { return slices.Contains(held[p], n) })
	}
	for count := 1; count <= copies; count++ {
		for p := range held {
			nodes := slices.Concat(want[p], staying)
			f.extend(p, count, nodes, func(n string) bool { return f.fitsBeside(p, n) })
			f.extend(p, count, nodes, func(n string) bool { return f.spare(n) >= m.least[p] })
			if len(f.holders[p]) == 0 && !f.settled[p] && !f.rescue(p, staying) {
				f.extend(p, 1, held[p], func(string) bool { return true })
			}
		}
	}
	return f.move(want)
}

// extend adds suitable nodes to a partition until it has a number of copies.
func (f *plan) extend(p, count int, nodes []string, suits func(node string) bool) {
	for _, n := range nodes {
		if len(f.holders[p]) < count && !f.settled[p] && !slices.Contains(f.holders[p], n) && suits(n) {
			f.holders[p] = append(f.holders[p], n)
		}
	}
}

// fitsBeside reports whether a node can take a partition without an eviction.
func (f *plan) fitsBeside(partition int, node string) bool {
	claim := func(p int) int64 { return max(f.least[p], f.usage[p].claim()) }
	return f.free(f.holders, node, claim) >= claim(partition) && f.spare(node) >= f.least[partition]
}

// spare returns the free memory of a node for entries that are never evicted.
func (f *plan) spare(node string) int64 {
	return f.pinned.free(f.holders, node, func(p int) int64 { return f.least[p] })
}

// rescue finds a node for the last copy of a partition. The node gives up copies that other nodes
// have too. rescue returns false if that is not enough.
func (f *plan) rescue(last int, staying []string) bool {
	room := func(node string) int64 {
		return Reserve(f.pinned.capacity[node]) + f.pinned.free(f.holders, node, func(p int) int64 {
			if len(f.holders[p]) > 1 {
				return 0
			}
			return f.least[p]
		})
	}
	node := slices.MaxFunc(staying, func(a, b string) int { return cmp.Compare(room(a), room(b)) })
	if room(node) < f.least[last] {
		return false
	}
	f.holders[last] = []string{node}
	for p, nodes := range f.holders {
		if i := slices.Index(nodes, node); i >= 0 && len(nodes) > 1 && f.spare(node) < 0 {
			f.holders[p], f.settled[p] = slices.Delete(nodes, i, i+1), true
		}
	}
	return true
}

// move replaces holders by the wanted nodes that have room. A copy takes memory on both nodes
// until it has arrived.
func (f *plan) move(want [][]string) [][]string {
	moved := make([][]string, len(want))
	for p := range want {
		if moved[p] = slices.Clone(f.holders[p]); len(moved[p]) == 0 {
			moved[p] = want[p]
		}
		for _, to := range want[p] {
			from := slices.IndexFunc(moved[p], func(n string) bool { return !slices.Contains(want[p], n) })
			if from >= 0 && !slices.Contains(moved[p], to) && f.fitsBeside(p, to) {
				moved[p][from], f.holders[p] = to, append(f.holders[p], to)
			}
		}
	}
	return moved
}

// HasRoom reports whether a node can receive a partition now. holders has the nodes that have each
// partition.
func (m *Memory) HasRoom(holders [][]string, partition int, node string) bool {
	capacity, known := m.capacity[node]
	free := m.free(holders, node, func(p int) int64 {
		if m.isReplicated(p) {
			return m.usage[p].Enforced
		}
		return m.usage[p].Used
	}) - m.usage[partition].Used
	spare := m.free(holders, node, func(p int) int64 { return m.least[p] }) - m.least[partition]
	return known && free >= max(min(spare, 0), -Reserve(capacity)) &&
		(m.pinned == m || m.pinned.HasRoom(holders, partition, node))
}
