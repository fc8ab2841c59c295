package manage

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/node"
)

const (
	// ProbeTimeout bounds a probe that contacts other nodes.
	ProbeTimeout = 2 * time.Second
	// leaderTimeout is how long an instance waits for a leader before it serves as a local cache.
	leaderTimeout = 2 * time.Minute
	// startTimeout is how long AwaitStarted waits without a deadline, like the startup probes of our manifests.
	startTimeout = 5 * time.Minute
)

// Probes decides whether an instance should receive its service's traffic. There is one per cache, because a program
// may serve each probe with a handler of its own.
//
// A cache must not take its service down, so the probes are lenient. They become strict once the process has opened a
// map with NoEviction: a rollout of instances without a cluster would replace all those that hold its entries. See
// "Health probes" in docs/operating.md.
type Probes struct {
	engine    *kv.Engine
	readiness *node.Readiness

	wasReady    atomic.Bool
	wasReadable atomic.Bool
	servesAlone atomic.Bool // leaderTimeout has passed

	mu              sync.Mutex // guards leaderlessSince
	leaderlessSince time.Time  // the start of the cache, or when a probe last found it rejected or catching up
}

// CheckStarted returns nil if the instance has been ready once. Unless the probes are strict, leaderTimeout without a
// leader suffices. An instance that is rejected or catching up keeps failing, and so stalls a rollout.
func (p *Probes) CheckStarted(ctx context.Context) error {
	if p.hasStarted() {
		return nil
	}
	err := p.engine.WaitReady(ctx)
	p.record(err)
	if p.hasStarted() {
		return nil
	}
	return err
}

// AwaitStarted repeats [Probes.CheckStarted] until it succeeds. Its error never matches ErrNoLeader, after which
// programs serve.
func (p *Probes) AwaitStarted(ctx context.Context) error {
	if p.engine.IsClient() { // it has no local cache to serve from
		return p.engine.WaitReady(ctx)
	}
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, startTimeout)
		defer cancel()
	}
	if err := p.engine.CheckUsable(ctx); err != nil {
		return errs.Wrap("waiting to serve", "", err)
	}
	for {
		isFinal, err := p.probeStarted(ctx)
		if isFinal {
			return err
		}
		if ctx.Err() != nil {
			return fmt.Errorf("waiting to serve: %w: %v", errs.WithContext(ctx, errs.ErrTimeout), err)
		}
	}
}

// probeStarted is one attempt of [Probes.AwaitStarted]. It takes all of ProbeTimeout unless its result is final, so
// that a check that fails early does not make the caller spin.
func (p *Probes) probeStarted(ctx context.Context) (isFinal bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, ProbeTimeout)
	defer cancel()
	err = p.CheckStarted(ctx)
	if err == nil || errors.Is(err, errs.ErrClosed) {
		return true, err
	}
	<-ctx.Done()
	return false, err
}

// CheckReady is Readable if the probes are strict. Otherwise it also succeeds if [Probes.CheckStarted] does, and after
// its first success, fails only if the cache is closed, because all instances may have to catch up at once.
func (p *Probes) CheckReady(ctx context.Context) error {
	err := p.engine.Readable()
	switch {
	case err == nil:
		p.wasReadable.Store(true)
		return nil
	case p.isStrict() || errors.Is(err, errs.ErrClosed):
		return err
	case p.wasReadable.Load():
		return nil
	}
	return p.CheckStarted(ctx)
}

// isStrict reports whether there are entries to protect, and a working cluster may hold them.
//
// Suppose that all pods of a release crash at startup. Kubernetes starts one pod of the fix, and the second only once
// the first is ready. Alone, the first finds no leader, so strict probes would block the rollout that ends the outage.
func (p *Probes) isStrict() bool {
	return p.engine.HasNoEvictionMap() && p.readiness.Downtime() < leaderTimeout
}

func (p *Probes) hasStarted() bool {
	return p.wasReady.Load() || (p.servesAlone.Load() && !p.isStrict())
}

// record records a result of WaitReady.
func (p *Probes) record(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case err == nil:
		p.wasReady.Store(true)
	case errors.Is(err, context.Canceled): // tells nothing
	case !errors.Is(err, errs.ErrNoLeader):
		p.leaderlessSince = time.Now() // otherwise one election could let the instance pass
	case p.isStrict() || p.servesAlone.Load():
	case time.Since(p.leaderlessSince) >= leaderTimeout:
		p.servesAlone.Store(true)
		p.engine.Log.Warn("found no leader; passing the probes, and serving as a local cache", "event", "serving_alone",
			"error", err)
	}
}
