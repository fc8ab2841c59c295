package invalidation

// This file assigns invalidations to Raft groups. The caller of all its methods holds the queue's mutex.

// partitions returns the number of partitions for which the queue is laid out.
func (q *Queue) partitions() int { return len(q.cursors) - 1 }

// slotOf returns the slot of the group that holds a key.
func (q *Queue) slotOf(m Map, route uint64) int {
	if !m.Type.IsPartitioned() || q.partitions() == 0 {
		return 0
	}
	return 1 + q.cfg.Cluster.Locate(route, q.partitions())
}

// cursorsOf returns the cursors of the groups that hold a map.
func (q *Queue) cursorsOf(m Map) []*cursor {
	if !m.Type.IsPartitioned() {
		return q.cursors[:1]
	}
	return q.partitionCursors()
}

// partitionCursors returns the cursors of the partitions, or that of the metadata group while it stands in for them.
func (q *Queue) partitionCursors() []*cursor {
	if q.partitions() == 0 {
		return q.cursors
	}
	return q.cursors[1:]
}

// cursorsFor returns the cursors whose removals can affect the entries of g. That is more than one if g is from
// another number of partitions.
func (q *Queue) cursorsFor(g Group) []*cursor {
	if g.IsMetadata() || g.Total == q.partitions() {
		return q.cursors[g.slot() : g.slot()+1]
	}
	return q.partitionCursors()
}

// followPartitions lays the queue out again if this node has learned of the partitions, or a new cluster has another
// number of them. Each invalidation stays in its batch, so the order holds in the new groups.
func (q *Queue) followPartitions() {
	n := q.cfg.Cluster.Partitions()
	if n == q.partitions() {
		return
	}
	sources := q.partitionCursors()
	q.cursors = []*cursor{q.cursors[0]}
	for i := range n {
		q.cursors = append(q.cursors, &cursor{Group: Group{i, n}})
	}
	for _, b := range q.batches {
		q.redistribute(b, sources)
	}
	for _, c := range sources {
		c.retired = !c.IsMetadata()
		c.progress.Broadcast()
	}
	q.compact(0)
	for _, c := range q.cursors {
		if !q.hasApplied(c, q.sequence) {
			q.wake(c)
		}
	}
}

// redistribute moves what b holds for partitions from the parts of sources to those of the current partitions.
func (q *Queue) redistribute(b *batch, sources []*cursor) {
	old := b.parts
	b.parts = make([]*part, len(q.cursors))
	b.parts[0] = old[0]
	for _, c := range sources {
		from := old[c.slot()]
		if from == nil {
			continue
		}
		if from.scope != noTags {
			for _, to := range q.partitionCursors() {
				p := b.part(to.slot(), from.stamp)
				b.setScope(p, max(p.scope, from.scope))
			}
		}
		for _, l := range from.lists {
			if l.m.Type.IsPartitioned() {
				q.redistributeList(b, l, from.stamp)
			}
		}
		from.dropLists(func(m Map) bool { return m.Type.IsPartitioned() })
		if !c.IsMetadata() {
			b.setScope(from, noTags)
		}
	}
	b.trim()
}

func (q *Queue) redistributeList(b *batch, l *keyList, s stamp) {
	for _, key := range l.keys {
		route := l.routes[key]
		b.part(q.slotOf(l.m, route), s).list(l.m).add(Key{key, route})
	}
	if l.all {
		for _, c := range q.partitionCursors() {
			b.part(c.slot(), s).list(l.m).widen()
		}
		b.parts[1].list(l.m).replaced += l.replaced
	}
}
