package node

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// readTimeout bounds one question for a read point.
	readTimeout = time.Second
	// readRetry is the pause after such a question has failed.
	readRetry = 10 * time.Millisecond
	// Up to maxFew readers ask the leader, which takes 60 % of the time of a marker in the log.
	// More readers share a marker, unless there is a data directory, because it costs less to wait
	// in the queue of the writers.
	maxFew = 4
	// fewTimeout is how long few readers wait for an answer. Then they use a marker, which also
	// finds a new leader.
	fewTimeout = 50 * time.Millisecond
)

// sharedReads lets linearizable reads share the questions to the leader.
type sharedReads struct {
	wake    chan struct{} // has a token when there is a question
	waiting atomic.Int32  // linearizable readers

	mu   sync.Mutex // guards next
	next *question  // takes further reads; nil: there is none
}

// question is one question to the leader for all reads that began before it was sent.
type question struct {
	began  forward.Moment
	done   chan struct{} // closed when the fields below are set
	member *membership.Member
	point  group.ReadIndex
	err    error
}

// join returns a question that has not been sent yet.
func (s *sharedReads) join(c clock.Source) *question {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.next == nil {
		s.next = &question{began: moment(c), done: make(chan struct{})}
		wait.Notify(s.wake)
	}
	return s.next
}

func (s *sharedReads) take() *question {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.next
	s.next = nil
	return q
}

// confirmReads sends the questions, one after the other. Meanwhile further reads gather for the
// next.
func (r *Reads) confirmReads(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.shared.wake:
		}
		q := r.shared.take()
		if q == nil {
			continue
		}
		if q.member = r.node.member.Load(); q.member != nil {
			asking, cancel := context.WithTimeout(ctx, readTimeout)
			q.point, q.err = q.member.ReadPoint(asking)
			cancel()
		}
		close(q.done)
	}
}

// confirm is [Reads.Mark] without an entry in the log. It returns the time for which the read
// holds.
func (r *Reads) confirm(ctx context.Context) (int64, forward.Moment, error) {
	ctx, cancel := r.home.Writes.Bound(ctx)
	defer cancel()
	ctx, stop := r.home.Writes.UntilQuorumLost(ctx)
	defer stop()
	for ; ctx.Err() == nil && r.home.Writes.Err() == nil; wait.Pause(ctx, readRetry) {
		if q := r.ask(ctx); q != nil {
			return q.point.Time, q.began, nil
		}
	}
	return 0, forward.Moment{}, r.home.Writes.Unreached(ctx)
}

// askSoon is ask for few readers without a data directory.
func (r *Reads) askSoon(ctx context.Context) *question {
	ctx, cancel := context.WithTimeout(ctx, fewTimeout)
	defer cancel()
	return r.ask(ctx)
}

// ask joins a question to the leader, and waits until this node has applied what the answer says.
// It returns nil if there is no answer.
func (r *Reads) ask(ctx context.Context) *question {
	q := r.shared.join(r.node.cfg.Clock)
	select {
	case <-q.done:
	case <-ctx.Done():
		return nil
	case <-r.node.tasks.ctx.Done():
		return nil
	}
	if q.member == nil || q.err != nil || !q.member.Home().AwaitApplied(ctx, q.point.Index) {
		return nil
	}
	return q
}

// Mark returns when this replica has applied everything that was acknowledged anywhere before the
// call.
func (r *Reads) Mark(ctx context.Context) error {
	_, err := r.mark(ctx)
	return err
}

// mark is Mark. If the leader was asked for a read point, mark also returns the time for which a
// linearizable read holds, see [Reads.Await].
func (r *Reads) mark(ctx context.Context) (at int64, err error) {
	defer func(began time.Time) {
		if err == nil {
			r.node.cfg.Measure.Marks.Add(time.Since(began), 1)
		} else {
			r.node.cfg.Measure.FailedMarks.Add(1)
		}
	}(time.Now())
	var began forward.Moment
	resets := r.Resets()
	few := r.shared.waiting.Add(1) <= maxFew && !r.home.Writes.Crowded()
	defer r.shared.waiting.Add(-1)
	switch {
	case r.node.dir != nil:
		at, began, err = r.confirm(ctx)
	case few:
		if q := r.askSoon(ctx); q != nil {
			at, began = q.point.Time, q.began
			break
		}
		fallthrough
	default:
		began, err = r.home.Writes.Mark(ctx)
	}
	if err == nil {
		r.fresh.reached(began, resets)
	}
	return at, err
}
