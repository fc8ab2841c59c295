package quorum

import "math/bits"

// dropEmptyClusters removes the clusters without members.
func (m *model) dropEmptyClusters(s *state) {
	var number [maxClusters + 1]uint8
	last := uint8(0)
	for k := uint8(1); k <= maxClusters; k++ {
		if s.members(k) != 0 {
			last++
			number[k], s.clusters[last] = last, s.clusters[k]
		}
	}
	clear(s.clusters[last+1:])
	for n := range m.nodes() {
		s.nodeStates[n].cluster = number[s.nodeStates[n].cluster]
	}
}

// canonical maps most states that differ only in node names to the same state. It sorts the nodes by a hash
// of their relations to the clusters and to each other.
func (m *model) canonical(s *state) state {
	var own, all [maxNodes]uint64 // hashes
	for n := range m.nodes() {
		own[n] = mix(uint64(s.nodeStates[n].cluster), bit(s.up, n))
		for k := range s.clusters {
			c := &s.clusters[k]
			own[n] = mix(own[n], bit(c.voters, n)|bit(c.lost, n)<<1|bit(c.upToDate, n)<<2|bit(c.absent, n)<<3)
		}
	}
	var order, position [maxNodes]int
	for n := range m.nodes() {
		a := &s.nodeStates[n]
		for o := range m.nodes() {
			b := &s.nodeStates[o]
			all[n] += mix(own[o], bit(a.log.voters, o)|bit(a.log.lost, o)<<1|bit(a.unreachable, o)<<2|
				bit(b.log.voters, n)<<3|bit(b.log.lost, n)<<4|bit(b.unreachable, n)<<5)
		}
		all[n] = mix(own[n], all[n]) >> 1
		if n >= m.seeds {
			all[n] |= 1 << 63 // the seeds stay first
		}
		i := n
		for ; i > 0 && all[n] < all[order[i-1]]; i-- {
			order[i] = order[i-1]
		}
		order[i] = n
	}
	for i, n := range order[:m.nodes()] {
		position[n] = i
	}
	move := func(set nodes) (moved nodes) {
		for ; set != 0; set &= set - 1 {
			moved |= singleton(position[bits.TrailingZeros8(uint8(set))])
		}
		return moved
	}
	t := *s
	t.up = move(s.up)
	for n := range m.nodes() {
		a := &s.nodeStates[n]
		t.nodeStates[position[n]] = node{a.cluster, config{move(a.log.voters), move(a.log.lost)}, move(a.unreachable)}
	}
	for k := range s.clusters {
		c := &s.clusters[k]
		t.clusters[k] = cluster{config{move(c.voters), move(c.lost)}, move(c.upToDate), move(c.absent)}
	}
	return t
}

// bit returns 1 if s contains n, and 0 otherwise.
func bit(s nodes, n int) uint64 { return uint64(s>>n) & 1 }

// mix adds v to the hash h.
func mix(h, v uint64) uint64 {
	h = (h ^ v) * 0x9E3779B97F4A7C15
	return h ^ h>>29
}
