package forward

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// minRetry and maxRetry bound the pause after a leader has refused a batch, or could not be
	// reached. Most events that may change that wake the sender at once.
	minRetry = 2 * time.Millisecond
	maxRetry = 100 * time.Millisecond
)

// A Sender sends the batches of a [Queue] to the leader. After a leader change, it resends the
// outstanding batches to the new leader.
type Sender struct {
	// Refused, if not nil, is called when a leader rejects a batch or is unreachable.
	Refused func(Leader)

	queue  *Queue
	leader func() (Leader, bool)

	pause    time.Duration // after the last refusal
	until    time.Time     // when a refusing leader gets the next batch
	refusers []Leader      // the leaders that have refused a batch lately

	mu   sync.Mutex
	conn *leaderConn // nil: none
}

// NewSender returns a Sender for queue. The leader function returns the current leader, or false if
// none is known.
func NewSender(queue *Queue, leader func() (Leader, bool)) *Sender {
	return &Sender{queue: queue, leader: leader}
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

// step sends all batches that the leader may have, and returns the maximum time until the next
// step.
func (s *Sender) step() time.Duration {
	epoch := s.queue.currentEpoch() // before asking for the leader: an incarnation may end meanwhile
	leader, ok := s.leader()
	s.queue.leaderKnown.Store(ok)
	if c := s.current(); c != nil && (!ok || c.leader != leader) {
		s.disconnect()
	} else if c != nil && c.broken.Load() {
		s.disconnect()
		return s.backOff(leader)
	}
	if s.queue.isEmpty() {
		return time.Hour // the next operation wakes the sender
	}
	if !ok {
		return maxRetry
	}
	if _, ok := s.queue.clock.LowerBound(); !ok {
		return minRetry
	}
	if left := time.Until(s.until); left > 0 && slices.Contains(s.refusers, leader) {
		return left
	}
	c := s.current()
	if c == nil {
		c = newLeaderConn(s.queue, leader, epoch)
		s.set(c)
	}
	if c.refusedSince() || !s.sendAll(c) {
		return s.backOff(leader)
	}
	return maxRetry
}

// sendAll sends the batches that the leader may have at once. It returns false if the leader has
// refused one.
func (s *Sender) sendAll(c *leaderConn) bool {
	s.queue.Gather()
	for {
		d := s.queue.nextBatch(c)
		if d == nil {
			return !c.refusedSince()
		}
		if c.send(d); failpoint.At("operations sent", s.queue.clock.Source) {
			s.disconnect()
			return false
		}
		if c.refusedSince() {
			return false
		}
	}
}

// backOff returns the pause after a refusal. The pause doubles while the same leader goes on
// refusing. Another leader gets the batches at once.
func (s *Sender) backOff(from Leader) time.Duration {
	if s.Refused != nil {
		s.Refused(from)
	}
	if time.Since(s.until) > maxRetry {
		s.refusers = nil
	}
	if !slices.Contains(s.refusers, from) {
		s.refusers, s.pause = append(s.refusers, from), 0
	}
	s.pause = min(max(minRetry, 2*s.pause), maxRetry)
	s.until = time.Now().Add(s.pause)
	return s.pause
}

func (s *Sender) current() *leaderConn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.conn
}

func (s *Sender) set(c *leaderConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.conn = c
}

// disconnect takes back the batches that the leader has got.
func (s *Sender) disconnect() {
	c := s.current()
	if c == nil {
		return
	}
	s.set(nil)
	s.queue.requeue(c)
}

// LeaderChanged wakes the sender and aborts any send that is blocked on a previous leader. Such a
// send would otherwise keep batches from the new leader until it timed out.
func (s *Sender) LeaderChanged() {
	if c := s.current(); c != nil {
		if now, ok := s.leader(); !ok || now != c.leader {
			c.abort()
		}
	}
	wait.Notify(s.queue.wake)
}
