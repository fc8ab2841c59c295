package lease

import (
	"context"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/panics"
)

// A Load holds the leases for one call of a load function. Its methods retain their slice arguments, which the caller
// must not modify afterwards.
type Load struct {
	client    *Client
	id        uint64
	format    command.Format
	renewFor  time.Duration
	busySince time.Time // when Acquire received its response, and thus since when Busy keys have been waiting

	mu    sync.Mutex  // guards the fields below
	held  []string    // the keys to release
	timer *time.Timer // renews or releases them
}

// Load returns a new Load of values in the given format. It renews its leases for at most renewFor.
func (c *Client) Load(format command.Format, renewFor time.Duration) *Load {
	return &Load{client: c, id: c.manager.lastID.Add(1), format: format, renewFor: renewFor}
}

// Response is the leader's response to a request for load leases.
type Response struct {
	Result
	Index uint64 // the log index to pass to [Client.CatchUp] before reading a key whose status is Found
}

// mayJoin reports whether the load's keys may be added to k.
func (l *Load) mayJoin(k *keySet) bool { return k.Map == l.client.mapName && k.Format == l.format }

func (l *Load) keySet(keys []string) keySet {
	k := keySet{Map: l.client.mapName, Format: l.format}
	k.add(keys, l.id)
	return k
}

// Acquire requests leases on keys, and waits for the response until deadline. old holds the versions of the entries to
// replace, or zeros.
//
// Acquire may be called only once. The caller must call Release, even after an error, because the request may still
// arrive.
func (l *Load) Acquire(deadline time.Time, keys []string, old []uint64) (Response, error) {
	var set, at int
	b := l.client.submit(keys, func(q *batchRequest) {
		set = len(q.Acquires) - 1
		if set < 0 || !l.mayJoin(&q.Acquires[set].keySet) {
			set++
			q.Acquires = append(q.Acquires, acquire{keySet: l.keySet(nil)})
		}
		at = q.Acquires[set].add(keys, l.id)
		q.Acquires[set].Old = append(q.Acquires[set].Old, old...)
	})
	// Not the caller's context: if the caller left before the response, its release could overtake the request.
	err := l.client.await(l.client.manager.ctx, deadline, b)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.held = keys
		return Response{}, err
	}
	l.busySince = time.Now()
	r := Response{b.response.Acquires[set].slice(at, len(keys)), b.response.Index}
	for i, status := range r.Statuses {
		if status == Granted {
			l.held = append(l.held, keys[i])
		}
	}
	since := r.Version
	l.schedule(pollInterval, func() { l.renew(since) })
	return r, nil
}

// schedule replaces the timer by one that calls f after d, if any leases are held. The caller holds mu.
func (l *Load) schedule(d time.Duration, f func()) {
	if l.timer != nil {
		l.timer.Stop()
	}
	if len(l.held) > 0 {
		l.timer = panics.AfterFunc(l.client.manager.fail, d, f)
	}
}

func (l *Load) renew(since uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.held) == 0 || l.client.manager.ctx.Err() != nil || time.Since(l.busySince) >= l.renewFor {
		return
	}
	l.timer.Reset(pollInterval)
	l.client.submit(l.held, func(q *batchRequest) {
		q.Renewals = append(q.Renewals, renewal{l.keySet(l.held), since})
	})
}

// Await waits for a while until the load of one of the Busy keys has ended. It returns the keys' states, and an index
// as in [Response]. timeout limits the round trip.
func (l *Load) Await(ctx context.Context, timeout time.Duration, keys []string) (busy []bool, index uint64, _ error) {
	q := awaitRequest{keySet: l.keySet(keys), Waited: time.Since(l.busySince)}
	r, err := call(ctx, l.client, pollInterval+timeout, methodAwaitLoad, q)
	return r.Busy, r.Index, err
}

// ReleaseAfter stops the renewals, and calls Release after d.
func (l *Load) ReleaseAfter(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.schedule(d, l.Release)
}

// Release releases the leases, without waiting for the leader. If the request is lost, they expire within a second. It
// may be called repeatedly.
func (l *Load) Release() {
	l.mu.Lock()
	defer l.mu.Unlock()
	keys := l.held
	if len(keys) == 0 {
		return
	}
	l.held = nil
	if l.timer != nil {
		l.timer.Stop()
	}
	l.client.submit(keys, func(q *batchRequest) {
		set := len(q.Releases) - 1
		if set < 0 || !l.mayJoin(&q.Releases[set]) {
			set++
			q.Releases = append(q.Releases, l.keySet(nil))
		}
		q.Releases[set].add(keys, l.id)
	})
}
