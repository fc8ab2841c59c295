package rpc

// maxWaiting is the maximum number of goroutines that wait for something to do.
const maxWaiting = 4

// start runs f on a goroutine for which Close waits. It returns false if the hub is closed.
func (h *Hub) start(f func()) bool { return h.startUnless(&h.closed, f) }

// startWriter is like start, but also works while Close waits for unwritten responses.
func (h *Hub) startWriter(f func()) { h.startUnless(&h.stopped, f) }

// startUnless runs f on an idle worker, or else on a new one unless *done, which mu guards, is set.
func (h *Hub) startUnless(done *bool, f func()) bool {
	select {
	case h.jobs <- f:
		return true
	default:
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if !*done {
		h.running.Go(func() { h.work(f) })
	}
	return !*done
}

// work runs f, and then waits for more to do, unless enough goroutines do so. A new goroutine for
// each entry that a follower stores, whose stack has to grow, took 3 % of the processor time of a
// write.
func (h *Hub) work(f func()) {
	for f(); h.waiting.Add(1) <= maxWaiting; f() {
		select {
		case f = <-h.jobs:
			h.waiting.Add(-1)
		case <-h.ctx.Done():
			return
		}
	}
	h.waiting.Add(-1)
}

// startFor is start for a user of a session.
func (h *Hub) startFor(s *session, f func()) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.closed {
		s.users++
		h.running.Go(func() { defer h.leave(s); f() })
	}
	return !h.closed
}

// leave ends one use of a session.
func (h *Hub) leave(s *session) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if s.users--; s.users == 0 && !s.wanted {
		delete(h.sessions, s.addr)
	}
}
