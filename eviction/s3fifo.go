package eviction

// S3FIFO is the default [Policy], based on Yang, Zhang, Qiu, Yue and Rashmi, "FIFO queues are all you need
// for cache eviction", SOSP 2023.
//
// New entries enter a small queue, and most are evicted from it having rarely been read. An entry that is
// read more than once is promoted to the main queue, where each read earns it another pass, up to three. So
// one that is read three times in a burst and never again stays for several passes. Entries evicted from the
// small queue are remembered as ghosts, and may be admitted directly to the main queue if they return.
//
// The package comment lists the differences from the paper.
type S3FIFO[E Item[E]] struct {
	base[E]
	small, main list[E]
	peakCost    int64 // highest total cost so far; see updatePeak

	smallGhosts    ghosts // evicted from the small queue; timestamps count additions
	mainGhosts     ghosts // evicted from the main queue; timestamps count mainEvictions
	mainEvictions  uint32 // number of evictions from the main queue, wrapping around
	smallShare     float64
	evictionChance float64 // sum of eviction probabilities; trySpare evicts each time it reaches 1
}

const (
	// smallEntryRatio is the fraction of the average cost below which an entry counts as small; see
	// trySpare.
	smallEntryRatio = .6
	// minEvictionChance is the lowest probability that a small entry is evicted when it is due. It bounds
	// the work per victim.
	minEvictionChance = 1.0 / 8
)

// NewS3FIFO returns an empty S3FIFO policy.
func NewS3FIFO[E Item[E]](c Config) *S3FIFO[E] {
	return &S3FIFO[E]{Config: c, smallShare: initialShare}
}

// Add implements [Policy].
func (p *S3FIFO[E]) Add(e E) {
	p.recordAddition(e)
	hash := e.Hash()
	if p.reuse.needsProbes() {
		p.reuse.recordAddition(hash, p.additions)
	}
	admitted := p.admitToMain(hash)
	if admitted {
		p.main.push(e, mainQueue)
	} else {
		p.small.push(e, smallQueue)
	}
	grew := p.updatePeak()
	if grew {
		p.shrinkSmall()
	}
}

// Restore implements [Policy]. The newest entries fill the small queue; older ones go to the main
// queue, because they have already passed through the small queue on another node.
func (p *S3FIFO[E]) Restore(e E) {
	p.recordAddition(e)
	p.small.push(e, smallQueue)
	p.updatePeak()
	p.shrinkSmall()
}

// Resize implements [Policy].
func (p *S3FIFO[E]) Resize(e E, delta int64) {
	if q := p.list(e.Hook().queue()); q != nil {
		q.cost += delta
		p.updatePeak()
	}
}

// Remove implements [Policy].
func (p *S3FIFO[E]) Remove(e E) {
	if q := p.list(e.Hook().queue()); q != nil {
		p.removeFrom(q, e)
	}
}

func (p *S3FIFO[E]) removeFrom(q *list[E], e E) {
	q.remove(e)
	p.entries--
	if cost := p.cost(); cost < p.peakCost/2 {
		p.peakCost = cost // reset the peak, so that refilling the cache counts as growth
	}
}

// Evict implements [Policy].
func (p *S3FIFO[E]) Evict(e E) {
	h := e.Hook()
	id := h.queue()
	if id == noQueue {
		return
	}
	q := p.list(id)
	if id != victimQueue {
		for n := 0; n < maxSkips && p.leaderSkipped(q.oldest, e); n++ {
			older := q.oldest
			reads := p.takeReads(older)
			p.reuse.recordRead(p.entries)
			p.reinsert(older, reads)
			older.Hook().markReadElsewhere(reads == 0)
		}
		if h.Reads() > 0 {
			p.reuse.recordRead(p.entries)
		}
	}
	hash := e.Hash()
	p.reuse.recordEviction(hash, p.entries, p.additions)
	p.addGhost(e, hash)
	p.removeFrom(q, e)
}

// Victims implements [Policy].
func (p *S3FIFO[E]) Victims(yield func(e E) bool) {
	var none E
	for e := p.victims.oldest; e != none; {
		newer := e.Hook().prev
		reclaimed := p.reclaim(e)
		if reclaimed {
			p.main.push(e, mainQueue)
		} else if !yield(e) {
			return
		}
		e = newer
	}
	for p.small.len+p.main.len > 0 {
		e := p.nextVictim()
		p.addVictim(e, p.unlink(e))
		if !yield(e) {
			return
		}
	}
}

// Oldest implements [Policy]. An entry that has been read is not the next victim, however old it is, so
// Oldest first reinserts a few such entries from the head of the main queue. It considers the small queue
// only if the next victim would come from there, because that queue's entries stay indefinitely while
// nothing is added.
func (p *S3FIFO[E]) Oldest() (at uint64, ok bool) {
	for n := 0; ; n++ {
		small, hasSmall := p.oldestTime(&p.small)
		main, hasMain := p.oldestTime(&p.main)
		switch {
		case !hasSmall && !hasMain:
			return p.oldestTime(&p.victims)
		case !hasMain || (p.smallIsFull() && main >= small):
			return small, true
		}
		e := p.main.oldest
		reads := p.takeReads(e)
		if n == maxOldestSkips || (reads == 0 && !e.Hook().readElsewhere()) {
			return main, true
		}
		p.reuse.recordRead(p.entries)
		p.reinsert(e, reads)
	}
}

func (p *S3FIFO[E]) list(id queueID) *list[E] {
	switch id {
	case smallQueue:
		return &p.small
	case mainQueue:
		return &p.main
	case victimQueue:
		return &p.victims
	default:
		return nil
	}
}

// unlink removes an entry from its queue, and returns that queue.
func (p *S3FIFO[E]) unlink(e E) queueID {
	id := e.Hook().queue()
	p.list(id).remove(e)
	return id
}

// smallIsFull reports whether the small queue exceeds its share. A single entry never counts as excess, or
// it would get no chance to be read.
func (p *S3FIFO[E]) smallIsFull() bool {
	return p.small.len > 1 && float64(p.small.cost) > p.smallShare*float64(p.small.cost+p.main.cost)
}

// shrinkSmall promotes the oldest entries of the small queue to the main queue until the small queue is
// within its share.
func (p *S3FIFO[E]) shrinkSmall() {
	for p.smallIsFull() {
		e := p.small.oldest
		p.small.remove(e)
		p.main.push(e, mainQueue)
	}
}

// nextVictim returns the next victim, and reinserts the entries that it skips.
func (p *S3FIFO[E]) nextVictim() E {
	for n := 0; ; n++ {
		e := p.main.oldest
		minReads := uint32(1)
		if p.main.len == 0 || p.smallIsFull() {
			e = p.small.oldest
			minReads = 2
		}
		reads := p.takeReads(e)
		elsewhere := e.Hook().readElsewhere()
		if reads > 0 || elsewhere {
			p.reuse.recordRead(p.entries)
		}
		cold := reads < minReads && !elsewhere
		if n == maxSkips {
			return e
		}
		if cold {
			spared := p.trySpare(e, reads)
			if !spared {
				return e
			}
		}
		p.reinsert(e, reads)
	}
}

// trySpare reports whether an entry that is due for eviction gets another pass because it is small:
// evicting it frees little memory, and a miss still costs a load. An entry with a quarter of the average
// cost is spared three times out of four.
//
// A new entry that was never read is spared only while the policy's entries are often reused. Otherwise a
// scan of small entries would flush the main queue.
func (p *S3FIFO[E]) trySpare(e E, reads uint32) bool {
	if reads == 0 && e.Hook().queue() == smallQueue && !p.reuse.isFrequent() {
		return false
	}
	scaled := float64(e.Cost()) * float64(p.entries)
	total := float64(p.cost())
	if scaled >= smallEntryRatio*total {
		return false
	}
	p.evictionChance += max(scaled/total, minEvictionChance)
	if p.evictionChance < 1 {
		return true
	}
	p.evictionChance--
	return false
}

// reinsert makes e the newest entry of the main queue. If e was already in that queue, its read count
// becomes reads-1; otherwise it is cleared.
func (p *S3FIFO[E]) reinsert(e E, reads uint32) {
	remaining := uint32(0)
	from := p.unlink(e)
	if from == mainQueue && reads > 0 {
		remaining = reads - 1
	}
	p.resetAge(e, remaining)
	p.main.push(e, mainQueue)
}

func (p *S3FIFO[E]) cost() int64 { return p.small.cost + p.main.cost + p.victims.cost }

// updatePeak updates the peak cost and reports whether it rose. The policy does not know the memory budget,
// so it takes a new peak to mean that the cache is not full yet.
func (p *S3FIFO[E]) updatePeak() bool {
	cost := p.cost()
	if cost <= p.peakCost {
		return false
	}
	p.peakCost = cost
	return true
}
