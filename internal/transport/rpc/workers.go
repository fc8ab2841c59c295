package rpc

import "time"

// maxIdleWorkers is the maximum number of goroutines that are kept for reuse.
const maxIdleWorkers = 4

// start runs f on a goroutine that Close waits for. It returns false if the pool is closed.
func (p *Pool) start(f func()) bool { return p.startUnless(&p.closed, f) }

// startWriter is like start, but also works while Close waits for unwritten responses.
func (p *Pool) startWriter(f func()) { p.startUnless(&p.stopped, f) }

// startUnless runs f on an idle worker. If there is none, it starts a new worker, unless *done is true, in
// which case it returns false. done points to a field guarded by p.mu.
func (p *Pool) startUnless(done *bool, f func()) bool {
	select {
	case p.jobs <- f:
		return true
	default:
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !*done {
		p.goroutines.Go(func() { p.work(f) })
	}
	return !*done
}

// work runs f, and then waits for more jobs unless maxIdleWorkers are already idle. Workers are reused
// because starting a goroutine and growing its stack for each replicated log entry costs 3% of a write's CPU
// time.
func (p *Pool) work(f func()) {
	for f(); p.idleWorkers.Add(1) <= maxIdleWorkers; f() {
		select {
		case f = <-p.jobs:
			p.idleWorkers.Add(-1)
		case <-p.ctx.Done():
			return
		}
	}
	p.idleWorkers.Add(-1)
}

// startFor is like start, but holds a reference to pr while f runs.
func (p *Pool) startFor(pr *peer, f func()) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.closed {
		pr.refs++
		p.goroutines.Go(func() { defer p.releasePeer(pr); f() })
	}
	return !p.closed
}

// releasePeer drops a reference to pr, and removes pr from the pool if it is no longer needed.
func (p *Pool) releasePeer(pr *peer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	pr.lastUsed = time.Now()
	if pr.refs--; pr.refs == 0 && !pr.pinned {
		delete(p.peers, pr.addr)
	}
}
