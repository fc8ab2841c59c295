//go:build linux

package test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/imdgotest"
)

const (
	// quiet is a product that the load only reads.
	quiet = "coffee"
	// pause limits the rate of each client, so that the instances get their share of two cores.
	pause = 10 * time.Millisecond
)

// hot lists the products that several clients update at the same time.
var hot = []string{"tea", "cake", "soup"}

// load reads and updates products on all instances that are in service, and records the responses.
type load struct {
	t   *testing.T
	all []*instance
	// stop returns once all clients have stopped.
	stop func()

	mu      sync.Mutex // guards history
	history history
}

func startLoad(t *testing.T, all []*instance) *load {
	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	l := &load{t: t, all: all, history: history{killed: map[string]time.Time{}}}
	l.stop = func() {
		cancel()
		clients.Wait()
	}
	repeat := func(f func()) {
		clients.Go(func() {
			for ctx.Err() == nil {
				f()
				time.Sleep(pause)
			}
		})
	}
	for _, id := range hot {
		l.change(all[0], id)
	}
	for _, in := range all {
		repeat(func() { l.change(in, hot[rand.IntN(len(hot))]) })
		repeat(func() {
			l.read(in, hot[rand.IntN(len(hot))])
			l.read(in, quiet)
		})
	}
	repeat(l.probe)
	return l
}

// change updates a product on one instance, and immediately reads it on all. It reports whether the update was prompt,
// and all instances returned it.
func (l *load) change(writer *instance, id string) bool {
	update, sent := l.send(writer, http.MethodPut, id)
	if !sent {
		return true
	}
	l.record(func(h *history) { h.updates = append(h.updates, update) })
	var readers sync.WaitGroup
	stale := make(chan struct{}, len(l.all))
	for _, in := range l.all {
		readers.Go(func() {
			revision, ok := l.read(in, id)
			if ok && revision < update.revision {
				stale <- struct{}{}
			}
		})
	}
	readers.Wait()
	return !update.failed && !update.isSlow() && len(stale) == 0
}

// probe records that the cluster is healthy if an update on each instance immediately reaches all others. It has a
// product of its own, so that no other invalidation can stand in for a late one.
func (l *load) probe() {
	start := time.Now()
	for _, in := range l.all {
		if !l.change(in, "probe") {
			return
		}
	}
	l.record(func(h *history) { h.healthy = append(h.healthy, span{start, time.Now()}) })
}

func (l *load) read(in *instance, id string) (revision int64, ok bool) {
	c, sent := l.send(in, http.MethodGet, id)
	if !sent || c.failed {
		return 0, false
	}
	l.record(func(h *history) { h.reads = append(h.reads, c) })
	return c.revision, true
}

// send sends a request, unless the instance is out of service. Only a killed instance may fail it.
func (l *load) send(in *instance, method, id string) (c call, sent bool) {
	if !in.traffic.TryRLock() {
		return call{}, false
	}
	defer in.traffic.RUnlock()
	start := time.Now()
	revision, err := in.product(method, id)
	if err != nil && !in.killed.Load() {
		l.t.Error(err)
	}
	return call{span{start, time.Now()}, in.name(), id, revision, err != nil}, true
}

func (l *load) record(f func(*history)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f(&l.history)
}

// awaitProgress waits until the probe has found the cluster healthy several more times.
func (l *load) awaitProgress() {
	l.t.Helper()
	const rounds = 10
	count := func() (n int) {
		l.record(func(h *history) { n = len(h.healthy) })
		return n
	}
	before := count()
	imdgotest.Eventually(l.t, waitTimeout, func() error {
		n := count() - before
		if n < rounds {
			return fmt.Errorf("%d of %d probes have found the cluster healthy", n, rounds)
		}
		return nil
	})
}
