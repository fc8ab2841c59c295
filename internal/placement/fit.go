package placement

import (
	"cmp"
	"slices"
)

// Reserve returns the number of bytes by which a node's pinned (non-evictable) cache entries may exceed its
// [PinnedCapacity]. The reserve is used only if the node must take a partition's last replica.
func Reserve(capacity int64) int64 { return capacity / 4 }

// PinnedCapacity returns how many bytes of pinned cache entries a node's partitions may hold. entries is the
// partitions' memory for cache entries. local is their memory for node-local data, such as decoded values.
// The capacity plus its [Reserve] fits into the sum of the two, so pinned entries never borrow memory from
// the replicated maps.
func PinnedCapacity(entries, local int64) int64 { return max(min(entries, (entries+local)/5*4), 0) }

// fitting is Fit's working state.
type fitting struct {
	*Memory
	replicas [][]ProcessID // by partition: the nodes chosen so far
	settled  map[int]bool  // partitions that get no more replicas in this call
}

// Fit is like [Assign], but respects the nodes' memory. held lists the live nodes of each partition.
//   - A partition's last replica has priority: redundant replicas of other partitions are dropped for it.
//   - A missing replica is placed even if that evicts entries. It stays missing if eviction is not enough.
//   - A replica that merely moves evicts nothing. It stays until the target node has enough free memory.
func (m *Memory) Fit(held [][]ProcessID, members []Member, factor int) [][]ProcessID {
	want := Assign(held, members, factor)
	f := fitting{m, make([][]ProcessID, len(held)), make(map[int]bool)}
	var staying []ProcessID
	for _, member := range members {
		staying = append(staying, member.ID)
	}
	for p := range held {
		f.settled[p] = len(held[p]) == 0 // do not free memory for a partition without a live replica
		holds := func(n ProcessID) bool { return slices.Contains(held[p], n) }
		f.extend(p, factor, slices.Concat(want[p], staying), holds)
	}
	for count := 1; count <= factor; count++ {
		for p := range held {
			nodes := slices.Concat(want[p], staying)
			f.extend(p, count, nodes, func(n ProcessID) bool { return f.fitsWithoutEviction(p, n) })
			f.extend(p, count, nodes, func(n ProcessID) bool { return f.freePinned(n) >= m.guaranteed[p] })
			if len(f.replicas[p]) == 0 && !f.settled[p] {
				placed := f.placeLastReplica(p, staying)
				if !placed {
					f.extend(p, 1, held[p], func(ProcessID) bool { return true })
				}
			}
		}
	}
	return f.move(want)
}

// extend adds acceptable nodes to partition p until it has count replicas.
func (f *fitting) extend(p, count int, nodes []ProcessID, accept func(node ProcessID) bool) {
	for _, n := range nodes {
		needsReplica := len(f.replicas[p]) < count && !f.settled[p]
		if needsReplica && !slices.Contains(f.replicas[p], n) && accept(n) {
			f.replicas[p] = append(f.replicas[p], n)
		}
	}
}

// fitsWithoutEviction reports whether node can take a partition without evicting entries.
func (f *fitting) fitsWithoutEviction(partition int, node ProcessID) bool {
	size := func(p int) int64 { return max(f.guaranteed[p], f.usage[p].occupied()) }
	return f.free(f.replicas, node, size) >= size(partition) && f.freePinned(node) >= f.guaranteed[partition]
}

// freePinned returns a node's free memory for pinned entries.
func (f *fitting) freePinned(node ProcessID) int64 {
	return f.pinned.free(f.replicas, node, func(p int) int64 { return f.guaranteed[p] })
}

// placeLastReplica finds a node for a partition's last replica, and drops that node's redundant replicas as needed.
// It returns false if that does not free enough memory.
func (f *fitting) placeLastReplica(last int, staying []ProcessID) bool {
	node := slices.MaxFunc(staying, func(a, b ProcessID) int {
		return cmp.Compare(f.availableForLast(a), f.availableForLast(b))
	})
	if f.availableForLast(node) < f.guaranteed[last] {
		return false
	}
	f.replicas[last] = []ProcessID{node}
	for p, nodes := range f.replicas {
		if i := slices.Index(nodes, node); i >= 0 && len(nodes) > 1 && f.freePinned(node) < 0 {
			f.replicas[p] = slices.Delete(nodes, i, i+1)
			f.settled[p] = true
		}
	}
	return true
}

// move moves replicas to the wanted nodes with enough free memory. A replica occupies both nodes until
// its transfer completes.
func (f *fitting) move(want [][]ProcessID) [][]ProcessID {
	moved := make([][]ProcessID, len(want))
	for p := range want {
		moved[p] = slices.Clone(f.replicas[p])
		if len(moved[p]) == 0 {
			moved[p] = want[p]
		}
		for _, to := range want[p] {
			from := slices.IndexFunc(moved[p], func(n ProcessID) bool { return !slices.Contains(want[p], n) })
			if from >= 0 && !slices.Contains(moved[p], to) && f.fitsWithoutEviction(p, to) {
				moved[p][from] = to
				f.replicas[p] = append(f.replicas[p], to)
			}
		}
	}
	return moved
}

// CanReceive reports whether node has enough free memory to receive a partition now. replicas lists each
// partition's nodes.
func (m *Memory) CanReceive(replicas [][]ProcessID, partition int, node ProcessID) bool {
	capacity, known := m.capacity[node]
	free := m.free(replicas, node, func(p int) int64 {
		if m.isReplicated(p) {
			return m.usage[p].Enforced
		}
		return m.usage[p].Used
	}) - m.usage[partition].Used
	spare := m.free(replicas, node, func(p int) int64 { return m.guaranteed[p] }) - m.guaranteed[partition]
	return known && free >= max(min(spare, 0), -Reserve(capacity)) &&
		(m.pinned == m || m.pinned.CanReceive(replicas, partition, node))
}

// availableForLast returns the memory that node has for a partition's last replica, if it drops its redundant replicas
// and uses its reserve.
func (f *fitting) availableForLast(node ProcessID) int64 {
	return Reserve(f.pinned.capacity[node]) + f.pinned.free(f.replicas, node, f.irreplaceableBytes)
}

// irreplaceableBytes returns the memory that is guaranteed to partition p, or 0 if p has a replica to spare.
func (f *fitting) irreplaceableBytes(p int) int64 {
	if len(f.replicas[p]) > 1 {
		return 0
	}
	return f.guaranteed[p]
}
