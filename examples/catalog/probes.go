package main

import (
	"context"
	"errors"
	"log"
	"net/http"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo"
)

const (
	leaderTimeout = 2 * time.Minute // without a leader, before the instance serves anyway
	probeTimeout  = 2 * time.Second
)

// startupProbe holds back an instance's traffic until its cache is ready, or has found no leader for leaderTimeout.
// GetOrLoad then works as a local cache until the instance joins. An instance that is rejected, as with a wrong secret,
// or that is still catching up, fails the probe, and so stalls a rollout.
//
// It never fails after its first success, because a cache must not take its service down.
type startupProbe struct {
	cache *imdgo.Cache

	mu              sync.Mutex // guards the fields below
	started         bool
	leaderlessSince time.Time
}

func newStartupProbe(cache *imdgo.Cache) *startupProbe {
	return &startupProbe{cache: cache, leaderlessSince: time.Now()}
}

func (p *startupProbe) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	if p.hasStarted() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), probeTimeout)
	defer cancel()
	err := p.cache.WaitReady(ctx)
	p.record(err)
	if !p.hasStarted() {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

func (p *startupProbe) hasStarted() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.started
}

// record records a result of WaitReady.
func (p *startupProbe) record(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case err == nil:
		p.started = true
	case !errors.Is(err, imdgo.ErrNoLeader):
		p.leaderlessSince = time.Now() // otherwise one election could let the instance pass
	case time.Since(p.leaderlessSince) >= leaderTimeout:
		log.Printf("starting with a local cache: %v", err)
		p.started = true
	}
}
