package forward

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// minBackoff and maxBackoff bound the delay after a leader has rejected a batch or was unreachable.
	// Events that make a retry worthwhile, such as a leader change, usually wake the sender before the
	// delay is over.
	minBackoff = 2 * time.Millisecond
	maxBackoff = 100 * time.Millisecond
)

// A Sender sends the batches of a [Queue] to the leader. After a leader change, it resends the
// outstanding batches to the new leader.
type Sender struct {
	queue      *Queue
	leader     func() (Leader, bool)
	onRejected func(Leader)

	backoff    time.Duration // the current backoff
	retryAt    time.Time     // when the backoff expires
	rejectedBy []Leader      // leaders that have recently rejected a batch

	mu   sync.Mutex
	conn *leaderConn // connection to the current leader; nil if there is none
}

// NewSender returns a Sender for queue. The leader function returns the current leader, or false if
// none is known. onRejected, if not nil, is called when a leader rejects a batch or is unreachable.
func NewSender(queue *Queue, leader func() (Leader, bool), onRejected func(Leader)) *Sender {
	return &Sender{queue: queue, leader: leader, onRejected: onRejected}
}

// Run sends batches until ctx is done.
func (s *Sender) Run(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		timer.Reset(s.step())
		select {
		case <-ctx.Done():
			s.disconnect()
			return
		case <-s.queue.wake:
		case <-timer.C:
		}
	}
}

// step sends as many batches as it can, and returns the maximum time until the next step.
func (s *Sender) step() time.Duration {
	epoch := s.queue.currentEpoch() // read before the leader, so that a restart in between is detected
	leader, ok := s.leader()
	s.queue.leaderKnown.Store(ok)
	if c := s.currentConn(); c != nil && (!ok || c.leader != leader) {
		s.disconnect()
	} else if c != nil && c.broken.Load() {
		s.disconnect()
		return s.backOff(leader)
	}
	if s.queue.isEmpty() {
		return time.Hour // the next operation wakes the sender
	}
	if !ok {
		return maxBackoff
	}
	if _, ok := s.queue.cfg.Clock.LowerBound(); !ok {
		return minBackoff
	}
	if left := time.Until(s.retryAt); left > 0 && slices.Contains(s.rejectedBy, leader) {
		return left
	}
	c := s.currentConn()
	if c == nil {
		c = newLeaderConn(s.queue, leader, epoch)
		s.setConn(c)
	}
	delay := s.queue.gatherDelay() // before sendAll, so that a delay which ends in between is not missed
	rejected := c.takeRejection()
	if rejected {
		return s.backOff(leader)
	}
	sent := s.sendAll(c)
	if !sent {
		return s.backOff(leader)
	}
	return cmp.Or(delay, maxBackoff)
}

// sendAll sends batches until nextBatch returns no more. It returns false if the leader has rejected one.
func (s *Sender) sendAll(c *leaderConn) bool {
	for {
		a := s.queue.nextBatch(c)
		if a == nil {
			return !c.takeRejection()
		}
		c.send(a)
		if failpoint.At("operations sent", s.queue.cfg.Clock.Source) {
			s.disconnect()
			return false
		}
		rejected := c.takeRejection()
		if rejected {
			return false
		}
	}
}

// backOff returns the delay after a rejection. It doubles while the same leader keeps rejecting, and does
// not apply to a new leader.
func (s *Sender) backOff(from Leader) time.Duration {
	if s.onRejected != nil {
		s.onRejected(from)
	}
	if time.Since(s.retryAt) > maxBackoff {
		s.rejectedBy = nil
	}
	if !slices.Contains(s.rejectedBy, from) {
		s.rejectedBy = append(s.rejectedBy, from)
		s.backoff = 0
	}
	s.backoff = min(max(minBackoff, 2*s.backoff), maxBackoff)
	s.retryAt = time.Now().Add(s.backoff)
	return s.backoff
}

func (s *Sender) currentConn() *leaderConn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.conn
}

func (s *Sender) setConn(c *leaderConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conn = c
}

// disconnect drops the connection to the leader, and requeues the batches in flight.
func (s *Sender) disconnect() {
	c := s.currentConn()
	if c == nil {
		return
	}
	s.setConn(nil)
	s.queue.requeue(c)
}

// LeaderChanged wakes the sender and aborts any send that is blocked on a previous leader. Such a
// send would otherwise keep batches from the new leader until it timed out.
func (s *Sender) LeaderChanged() {
	if c := s.currentConn(); c != nil {
		if leader, ok := s.leader(); !ok || leader != c.leader {
			c.abort()
		}
	}
	wait.Notify(s.queue.wake)
}
