package placement

import (
	"maps"
	"math/bits"
	"slices"
)

// MaxBytes bounds each figure of [Memory], so that their sums cannot overflow.
const MaxBytes = 1 << 50

// Usage describes the memory of a partition, in bytes.
type Usage struct {
	Used     int64 // by its entries
	Pinned   int64 // the part of Used that is never evicted
	Needed   int64 // the limit for which its leader waits; 0: none
	Enforced int64 // the largest limit that a copy still goes by
	Limit    int64 // in the placement table
}

// IsFull reports whether the partition has about reached its limit.
func (u Usage) IsFull() bool { return max(u.Used, u.Needed) >= u.Limit-u.Limit/8 }

// Next returns the smallest limit that is worth a change of the table.
func (u Usage) Next() int64 { return u.Limit + u.Limit/16 + 1 }

// claim returns the memory that is not free. A full partition claims its whole limit. Otherwise
// the partitions of a full cache would take the last bytes from each other for ever.
func (u Usage) claim() int64 {
	if u.IsFull() {
		return max(u.Used, u.Limit)
	}
	return u.Used
}

// demand returns the memory that the partition wants now.
func (u Usage) demand() int64 {
	if u.Needed > u.Limit {
		return max(u.Needed, u.Next())
	}
	return u.claim()
}

// Memory is the memory for the entries of all partitions at one moment.
type Memory struct {
	capacity map[string]int64
	usage    []Usage
	least    []int64 // the memory that no other partition can take from a partition
}

// NewMemory describes the memory. capacity has the nodes that have reported theirs.
func NewMemory(capacity map[string]int64, usage []Usage) *Memory {
	m := &Memory{capacity: capacity, usage: usage}
	smallest := int64(0)
	if len(capacity) > 0 {
		smallest = slices.Min(slices.Collect(maps.Values(capacity)))
	}
	for _, u := range usage {
		m.least = append(m.least, max(u.Pinned, smallest/64, 1))
	}
	return m
}

// free returns the memory that is left on a node if its partitions have these sizes.
func (m *Memory) free(holders [][]string, node string, size func(p int) int64) int64 {
	free, known := m.capacity[node]
	if !known {
		return MaxBytes
	}
	for p, nodes := range holders {
		if slices.Contains(nodes, node) {
			free -= size(p)
		}
	}
	return free
}

// CanGrow reports whether a partition can get a limit: from free memory, or from partitions that
// have more than that limit.
func (m *Memory) CanGrow(holders [][]string, partition int, limit int64) bool {
	return !slices.ContainsFunc(holders[partition], func(node string) bool {
		return m.capacity[node] == 0 || m.free(holders, node, func(p int) int64 {
			if p == partition {
				return limit
			}
			return max(m.least[p], min(limit, m.usage[p].demand()))
		}) < 0
	})
}

// Limits returns the next limit of each partition. The limits change only if they exceed the
// capacity of a node, or if a full partition can get more. A limit rises only after the others
// have fallen on all copies, so a change may take two calls.
func (m *Memory) Limits(holders [][]string) []int64 {
	var limits, taken []int64
	due, grows := false, false
	for _, u := range m.usage {
		limits, taken = append(limits, u.Limit), append(taken, max(u.Limit, u.Enforced, 1))
		grows = grows || u.IsFull()
	}
	for node := range m.capacity {
		due = due || m.free(holders, node, func(p int) int64 { return limits[p] }) < 0
	}
	if !due && !grows {
		return limits
	}
	// The second round hands out the memory that a partition could not use on its other nodes. The
	// next ones leave room to grow.
	fair := m.least
	for _, factor := range []int64{1, 1, 2} {
		fair = m.raise(holders, fair, func(p int) int64 { return factor * m.usage[p].demand() })
	}
	fair = m.raise(holders, fair, func(int) int64 { return MaxBytes })
	for p, u := range m.usage {
		due = due || u.IsFull() && fair[p] >= u.Next()
	}
	if due {
		isOverfull := func(n string) bool { return m.free(holders, n, func(p int) int64 { return taken[p] }) < 0 }
		for p, most := range m.raise(holders, taken, func(p int) int64 { return fair[p] }) {
			if slices.ContainsFunc(holders[p], isOverfull) {
				most = max(limits[p], 1)
			}
			limits[p] = min(fair[p], most)
		}
	}
	return limits
}

// raise moves limits up towards their goals, the lowest first, until a node is full. A partition
// gets no more than it has while one of its nodes has not reported.
func (m *Memory) raise(holders [][]string, from []int64, goal func(p int) int64) []int64 {
	levels := make(map[string]int64)
	for node := range m.capacity {
		level := int64(0)
		for step := int64(1) << bits.Len64(uint64(m.capacity[node])); step > 0; step /= 2 {
			if m.free(holders, node, func(p int) int64 { return max(from[p], min(level+step, goal(p))) }) >= 0 {
				level += step
			}
		}
		levels[node] = level
	}
	limits := make([]int64, len(from))
	for p, nodes := range holders {
		limit := goal(p)
		for _, node := range nodes {
			level, known := levels[node]
			if !known {
				level = m.usage[p].Limit
			}
			limit = min(limit, level)
		}
		limits[p] = max(from[p], limit)
	}
	return limits
}
