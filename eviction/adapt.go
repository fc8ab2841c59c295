package eviction

// The best size of the small queue depends on the workload. A loop, or keys of a steady
// popularity, need almost none. A workload that returns to new entries needs half of the cache.
// So the policy counts, for both queues, how often a few more entries would have turned a miss
// into a hit, and moves the border in favour of that queue. ARC does the same with its two ghost
// lists (Megiddo and Modha, FAST 2003). Here, only ghosts near the border count: the distance of
// the others is more than a tenth of the cache, and they say nothing about the border.
const (
	initialShare = .1 // of the cost, for the small queue, as in the paper
	minShare     = .01
	maxShare     = .9

	// nearBorder is the largest distance of a ghost that counts, as a part of the entries.
	nearBorder = .1
	// stride is the number of entries by which a ghost that returns moves the border.
	stride = 4
	// decay is the part of a stride by which a small queue above initialShare shrinks for each
	// entry that it loses. So the queue only stays large if one entry in a hundred returns soon.
	decay = .01
)

const (
	// maxDoubledGhosts is the size of the largest table that has distant ghosts.
	maxDoubledGhosts = 1 << 14
	// costPerGhostByte limits such a table to a sixteenth of the entries' cost, the share that recent
	// ghosts can reach with the smallest entries. The budget counts only an average for ghosts.
	costPerGhostByte = 16
	// distantGhostFactor is how many times older than a distant ghost the main queue must be to admit
	// it. A factor of 1 loses up to 1.1 points of hit ratio on the traces of bench/hitratio.
	distantGhostFactor = 4
)

// belongsToMain reports whether a new entry is one that the policy has evicted too early. It also
// moves the border between the queues.
func (p *S3FIFO[E]) belongsToMain(hash uint64) bool {
	near := uint32(nearBorder * float64(p.Len()))
	if away, ok := p.mainGhosts.take(hash, p.mainEvicted); ok {
		if away <= near {
			p.moveBorder(-stride)
		}
		return false
	}
	away, ok := p.smallGhosts.take(hash, p.added)
	if !ok {
		return false
	}
	if away <= p.span(&p.small)+near {
		p.moveBorder(stride)
	}
	span := p.span(&p.main)
	if away > uint32(p.recentGhosts()) {
		span /= distantGhostFactor
	}
	return p.main.len == 0 || away < span
}

// recentGhosts returns the minimum size of the table of the small queue's ghosts.
func (p *S3FIFO[E]) recentGhosts() int { return slotsFor(p.Len() + p.Len()/2) }

// allGhosts returns the size of that table. It has as many distant ghosts as recent ones if they
// take little memory, and the policy then recognizes longer loops.
func (p *S3FIFO[E]) allGhosts() int {
	n := p.recentGhosts()
	if 2*n <= maxDoubledGhosts && int64(2*n*ghostBytes) <= p.cost()/costPerGhostByte {
		return 2 * n
	}
	return n
}

// span returns the age of the oldest entry of a queue, 0 if the queue is empty.
func (p *S3FIFO[E]) span(q *list[E]) uint32 {
	if q.len == 0 {
		return 0
	}
	return p.age(q.oldest)
}

// addGhost remembers an entry that is about to be evicted.
func (p *S3FIFO[E]) addGhost(e E, hash uint64) {
	h := e.Hook()
	origin := h.queue()
	if origin == victimQueue {
		origin = h.origin()
	}
	switch origin {
	case smallQueue:
		if p.share > initialShare {
			p.moveBorder(-stride * decay)
		}
		p.smallGhosts.fit(p.allGhosts(), p.added)
		p.smallGhosts.add(hash, p.added-p.age(e), p.added)
	case mainQueue:
		p.mainEvicted++
		p.mainGhosts.fit(int(nearBorder*float64(p.Len())), p.mainEvicted)
		p.mainGhosts.add(hash, p.mainEvicted, p.mainEvicted)
	}
}

// moveBorder makes the small queue larger by this number of entries.
func (p *S3FIFO[E]) moveBorder(entries float64) {
	p.share = min(max(p.share+entries/float64(max(p.Len(), 1)), minShare), maxShare)
}
