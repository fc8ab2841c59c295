package eviction

import (
	"math/rand/v2"
	"testing"
)

// scan requests n new keys from a cache of the given size.
func scan(c *node, n, size int) {
	c.hitPercent(n, size, func(i int) uint64 { return 1<<40 + uint64(i) })
}

func wantPenalty(t *testing.T, when string, p policy, want float64) {
	t.Helper()
	if got := p.Penalty(); got != want {
		t.Errorf("%s: penalty %.2f, want %v", when, got, want)
	}
}

func TestOnlyEvictionsCausePenalty(t *testing.T) {
	eachPolicy(t, func(t *testing.T, build func(Config) policy) {
		p := build(Config{})
		for id := range uint64(1000) {
			p.Restore(newItem(id))
		}
		wantPenalty(t, "restored", p, 1)
		for _, e := range fill(p, 1000, 10_000) {
			p.Remove(e)
			p.Evict(e)
		}
		wantPenalty(t, "after deletions", p, 1)

		n := newNode(build(Config{}))
		scan(n, 2000, 1000)
		wantPenalty(t, "after a warm-up with twice the entries that fit", n.policy, 1)
		n.hitPercent(5000, 1000, func(i int) uint64 { return uint64(i) })
		wantPenalty(t, "after a long scan", n.policy, maxPenalty)
	})
}

func TestReadsLiftPenalty(t *testing.T) {
	eachPolicy(t, func(t *testing.T, build func(Config) policy) {
		n := newNode(build(Config{}))
		scan(n, 10_000, 1000)
		for id := range uint64(2000) { // each entry is read once
			n.request(id, 1000)
			n.read(id)
		}
		wantPenalty(t, "after reads", n.policy, 1)
	})
}

// The eviction penalty has shrunk a map so much that it gets no hits, and evicted keys return only after
// their ghosts are gone. Without the penalty, all keys would fit.
func TestReturningKeysLiftPenalty(t *testing.T) {
	eachPolicy(t, func(t *testing.T, build func(Config) policy) {
		const size, loop = 100, 2000
		n := newNode(build(Config{}))
		scan(n, 100*size, size)
		for i := range uint64(4 * loop) {
			n.request(i%loop, size)
			if n.policy.Penalty() < 2 {
				return
			}
		}
		t.Errorf("penalty %.2f after four loops", n.policy.Penalty())
	})
}

// A follower that serves no reads infers them from the leader's victims.
func TestFollowerHasLeadersPenalty(t *testing.T) {
	eachPolicy(t, func(t *testing.T, build func(Config) policy) {
		p := replicaPair{newNode(build(Config{})), newNode(build(Config{})), 500}
		popular := zipf(rand.New(rand.NewPCG(1, 2)), .9, 5000)
		for range 20_000 {
			p.request(popular(), false)
		}
		wantPenalty(t, "popular, leader", p.leader.policy, 1)
		wantPenalty(t, "popular, follower", p.follower.policy, 1)
		for id := range uint64(10_000) {
			p.request(1<<40+id, false)
		}
		wantPenalty(t, "unread, leader", p.leader.policy, maxPenalty)
		wantPenalty(t, "unread, follower", p.follower.policy, maxPenalty)
	})
}
