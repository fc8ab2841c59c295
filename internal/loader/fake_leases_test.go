package loader

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/lease"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// leaseState is what the leader knows about the loads of one key.
type leaseState struct {
	heldHere      bool // by the node under test
	heldElsewhere bool
	hedgeTaken    bool // a third node holds the hedge
	absent        bool // the last load found no value
}

// lease returns the state of a key's lease. The caller holds mu.
func (s *fakeShard) lease(key string) *leaseState {
	if s.leases[key] == nil {
		s.leases[key] = new(leaseState)
	}
	return s.leases[key]
}

func (s *fakeShard) setLease(key string, l leaseState) { s.play(func() { *s.lease(key) = l }) }

func (s *fakeShard) leaseOf(key string) leaseState {
	return read(s, func() leaseState { return *s.lease(key) })
}

// fakeLeases implements [leases].
type fakeLeases struct{ *fakeShard }

func (l fakeLeases) Acquire(ctx context.Context, deadline time.Time, keys []string, old []uint64,
	maxBackoff time.Duration) (lease.Response, error) {
	if !l.reachLeader(ctx, time.Until(deadline)) {
		return lease.Response{}, errs.ErrTimeout
	}
	return read(l.fakeShard, func() lease.Response { return l.decide(keys, old, maxBackoff != 0, false) }), nil
}

func (l fakeLeases) Await(ctx context.Context, timeout time.Duration, keys []string, old []uint64,
	hedgeAt time.Time) (r lease.Response, err error) {
	if !l.reachLeader(ctx, timeout) {
		return r, errs.ErrTimeout
	}
	hedge := !time.Now().Before(hedgeAt)
	poll := lease.PollInterval
	if !hedge {
		poll = min(poll, time.Until(hedgeAt))
	}
	decided := l.await(ctx, poll, func() bool {
		r = l.decide(keys, old, false, hedge)
		return slices.ContainsFunc(r.Statuses, func(s lease.Status) bool { return s != lease.Busy })
	})
	if !decided {
		return r, ctx.Err()
	}
	time.Sleep(read(l.fakeShard, func() time.Duration { return l.responseDelay }))
	return r, nil
}

// decide returns the leader's response. old holds the versions to replace. The caller holds mu.
func (l fakeLeases) decide(keys []string, old []uint64, isRefresh, hedge bool) (r lease.Response) {
	if old == nil {
		old = make([]uint64, len(keys))
	}
	r.Version = l.latest()
	r.Index = l.latest()
	for i, key := range keys {
		e, changed, _ := l.keyAt(key, l.latest())
		state := l.lease(key)
		var foreign lease.Entry
		if e.Found() && !formatOf(ownSchema).CanRead(e.Format) {
			foreign = lease.Entry{Version: e.Version, Format: e.Format}
			e.Version = 0
		}
		r.Foreign = append(r.Foreign, foreign)
		status := lease.Busy
		switch {
		case e.Version != old[i] && (isRefresh || e.Found()):
			status = lease.Found
		case state.absent:
			status = lease.Absent
		case !state.heldElsewhere, hedge && !state.hedgeTaken:
			status = lease.Granted
			state.heldHere = true
		}
		r.Statuses = append(r.Statuses, status)
		r.Changed = append(r.Changed, changed)
	}
	return r
}

func (l fakeLeases) Release(keys []string, absent []bool) {
	l.update(func() {
		for i, key := range keys {
			state := l.lease(key)
			state.heldHere = false
			state.absent = absent != nil && absent[i]
		}
	})
}

func (l fakeLeases) Hold(ctx context.Context, keys []string, since uint64, onRenewal func(lease.Renewal)) hold {
	ctx, stop := context.WithCancel(ctx)
	go func() {
		for {
			wait.Sleep(ctx, lease.PollInterval)
			if ctx.Err() != nil {
				return
			}
			if l.reachLeader(ctx, lease.Timeout) {
				onRenewal(l.renew(keys, since))
			}
		}
	}()
	return &fakeHold{leases: l, keys: keys, stop: stop}
}

func (l fakeLeases) renew(keys []string, since uint64) lease.Renewal {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := lease.Renewal{Version: l.latest(), Index: l.latest()}
	for i, key := range keys {
		_, changed, removed := l.keyAt(key, l.latest())
		if changed <= since {
			r.Unchanged = append(r.Unchanged, i)
		} else if removed <= since {
			r.Found = append(r.Found, i)
		}
	}
	return r
}

// fakeHold implements [hold].
type fakeHold struct {
	leases   fakeLeases
	keys     []string
	stop     func()
	released sync.Once
}

func (h *fakeHold) Release(absent []bool) {
	h.stop()
	h.released.Do(func() { h.leases.Release(h.keys, absent) })
}
