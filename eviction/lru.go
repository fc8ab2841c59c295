package eviction

import (
	"math"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

// LRU is a [Policy] that approximates least-recently-used eviction. It uses about 100 bytes more
// per entry than [S3FIFO].
//
// An exact order would require a lock on every read, so LRU uses Corbató's CLOCK algorithm: an
// entry that has been read by the time it is due for eviction gets a second chance and is
// reinserted as the newest.
type LRU[E Item[E]] struct {
	base[E]
	queue *simplelru.LRU[E, struct{}]
}

// NewLRU returns an empty LRU policy.
func NewLRU[E Item[E]](c Config) *LRU[E] {
	queue, err := simplelru.NewLRU[E, struct{}](math.MaxInt, nil) // unbounded, so that it never evicts by itself
	if err != nil {
		panic(err) // NewLRU fails only if the size is not positive
	}
	return &LRU[E]{Config: c, queue: queue}
}

// Add implements [Policy].
func (p *LRU[E]) Add(e E) {
	p.recordAddition(e)
	if p.reuse.needsProbes() {
		p.reuse.recordAddition(e.Hash(), p.additions)
	}
	p.push(e)
}

// Restore implements [Policy].
func (p *LRU[E]) Restore(e E) { p.Add(e) }

// Resize implements [Policy].
func (p *LRU[E]) Resize(e E, delta int64) {
	if e.Hook().queue() == victimQueue {
		p.victims.cost += delta
	}
}

// Remove implements [Policy].
func (p *LRU[E]) Remove(e E) {
	switch h := e.Hook(); h.queue() {
	case mainQueue:
		p.entries--
		p.queue.Remove(e)
		h.setQueue(noQueue)
	case victimQueue:
		p.entries--
		p.victims.remove(e)
	}
}

// Evict implements [Policy].
func (p *LRU[E]) Evict(e E) {
	switch e.Hook().queue() {
	case noQueue:
		return
	case mainQueue:
		// This node has not selected e, normally because it is a follower. Suppose that its queue holds a, b and c,
		// oldest first, and the leader evicts c. The leader has probably seen reads of a and b, so move them to the
		// back here too. Otherwise this node would evict those two first if it became the leader.
		for range maxSkips {
			oldest, _, _ := p.queue.GetOldest()
			if !p.leaderSkipped(oldest, e) {
				break
			}
			p.takeReads(oldest) // consume remote reads, so that they count only once
			p.reinsert(oldest)
		}
	}
	p.reuse.recordEviction(e.Hash(), p.entries, p.additions)
	p.Remove(e)
}

// Victims implements [Policy].
func (p *LRU[E]) Victims(yield func(e E) bool) {
	var none E
	for e := p.victims.oldest; e != none; {
		newer := e.Hook().prev
		reclaimed := p.reclaim(e)
		if reclaimed {
			p.push(e)
		} else if !yield(e) {
			return
		}
		e = newer
	}
	for p.queue.Len() > 0 {
		e := p.next()
		p.addVictim(e, mainQueue)
		if !yield(e) {
			return
		}
	}
}

// Oldest implements [Policy].
func (p *LRU[E]) Oldest() (at uint64, ok bool) {
	for n := 0; ; n++ {
		e, _, found := p.queue.GetOldest()
		if !found {
			return p.oldestTime(&p.victims)
		}
		if n == maxOldestSkips {
			return p.queuedAt(e), true
		}
		reads := p.takeReads(e)
		if reads == 0 {
			return p.queuedAt(e), true
		}
		p.reinsert(e)
	}
}

func (p *LRU[E]) push(e E) {
	e.Hook().setQueue(mainQueue)
	p.queue.Add(e, struct{}{})
}

// next removes the next victim from the queue, and reinserts the entries that it skips.
func (p *LRU[E]) next() E {
	for n := 0; ; n++ {
		e, _, _ := p.queue.GetOldest()
		reads := p.takeReads(e)
		if reads > 0 && n < maxSkips {
			p.reinsert(e)
			continue
		}
		p.queue.Remove(e)
		return e
	}
}

// reinsert makes e the newest entry.
func (p *LRU[E]) reinsert(e E) {
	p.reuse.recordRead(p.entries)
	p.resetAge(e, 0)
	p.queue.Get(e)
}
