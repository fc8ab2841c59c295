package main

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/imdgotest"
)

const (
	writersPerInstance = 2
	writePause         = 10 * time.Millisecond
	// minWrites is the number of writes of each writer after which awaitWrites returns.
	// The first of them may have started before the call.
	minWrites = 5
)

// load changes cached products through some instances until stop is called. No request may fail, even
// without a leader.
type load struct {
	cancel  context.CancelFunc
	writers sync.WaitGroup

	mu      sync.Mutex         // guards the fields below
	written map[string]Product // acknowledged products by ID
	counts  []int              // number of acknowledged writes of each writer
	last    []time.Time        // time of the last acknowledged write of each writer
	longest time.Duration      // longest time between two acknowledged writes of one writer
}

func startLoad(t *testing.T, prefix string, instances []*instance) *load {
	ctx, cancel := context.WithCancel(t.Context())
	n := writersPerInstance * len(instances)
	l := &load{cancel: cancel, written: make(map[string]Product), counts: make([]int, n), last: make([]time.Time, n)}
	t.Cleanup(func() { l.stop() })
	for w := range n {
		in := instances[w%len(instances)]
		l.last[w] = time.Now()
		l.writers.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				l.write(ctx, t, w, in, fmt.Sprintf("%s-%d-%d", prefix, w, i), Product{
					Name:         in.name,
					Cents:        i,
					FreshSeconds: 600,
				})
			}
		})
	}
	return l
}

// write creates a product, reads it into the cache, and then replaces it with p.
func (l *load) write(ctx context.Context, t *testing.T, writer int, in *instance, id string, p Product) {
	err := in.put(ctx, id, Product{Name: "stale", FreshSeconds: p.FreshSeconds})
	if err == nil {
		_, err = in.get(ctx, id)
	}
	if err == nil {
		err = in.put(ctx, id, p)
	}
	if err == nil {
		l.acknowledged(writer, id, p)
	} else if ctx.Err() == nil {
		t.Error(err)
	}
	pause(ctx)
}

func pause(ctx context.Context) {
	select {
	case <-time.After(writePause):
	case <-ctx.Done():
	}
}

func (l *load) acknowledged(writer int, id string, p Product) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	l.longest = max(l.longest, now.Sub(l.last[writer]))
	l.written[id], l.last[writer] = p, now
	l.counts[writer]++
}

// awaitWrites waits until each writer has minWrites more acknowledged writes.
func (l *load) awaitWrites(t *testing.T) {
	t.Helper()
	before := l.count()
	imdgotest.Eventually(t, testTimeout, func() error {
		for w, n := range l.count() {
			if n < before[w]+minWrites {
				return fmt.Errorf("writer %d has %d of %d acknowledged writes", w, n-before[w], minWrites)
			}
		}
		return nil
	})
}

func (l *load) count() []int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.counts)
}

// stop stops the writers and returns the acknowledged products.
func (l *load) stop() map[string]Product {
	l.cancel()
	l.writers.Wait()
	return maps.Clone(l.written)
}
