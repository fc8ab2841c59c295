package lease

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// A Hold renews the leases of a running load. Most loads finish before the first renewal, and cost only a
// timer.
type Hold struct {
	load     *Load
	keys     []string
	timer    *time.Timer
	released atomic.Bool
}

// Renewal is the result of renewing a Hold. It identifies keys by their index in the Hold's keys.
type Renewal struct {
	Unchanged []int // keys that have not changed up to Version
	Found     []int // keys for which another node has stored a value; see [Client.CatchUp]
	Version   uint64
	Index     uint64 // the log index to pass to CatchUp
}

// Hold renews the leases on keys until they are released or ctx is done, and calls onRenewal with each
// response. since is a version up to which the keys are known to be unchanged.
func (l *Load) Hold(ctx context.Context, keys []string, since uint64, onRenewal func(Renewal)) *Hold {
	start := time.Now()
	delay := PollInterval
	if l.waited { // this may be a hedge, which must learn promptly if the original load stores a value
		delay = 0
	}
	h := &Hold{load: l, keys: keys}
	m := l.client.manager
	h.timer = panics.AfterFunc(m.fail, delay, func() {
		m.senders.Go(func() { h.renew(ctx, start, since, onRenewal) })
	})
	return h
}

// renew polls the leader until no lease is left.
func (h *Hold) renew(ctx context.Context, start time.Time, since uint64, onRenewal func(Renewal)) {
	held := make([]int, len(h.keys))
	for i := range held {
		held[i] = i
	}
	keys := h.keys
	c := h.load.client
	for len(keys) > 0 && !h.released.Load() && ctx.Err() == nil {
		q := renewRequest{keySet: h.load.keySet(keys), Since: since, Age: time.Since(start)}
		r, err := call(c.manager.ctx, c, loadTTL, methodRenewLoad, q)
		if err != nil {
			wait.Sleep(ctx, PollInterval)
			continue
		}
		renewal := Renewal{Version: r.Version, Index: r.Index}
		keys = nil
		for n, i := range held {
			if r.Statuses[n] == Granted {
				renewal.Unchanged = append(renewal.Unchanged, i)
				keys = append(keys, h.keys[i])
			} else if r.Statuses[n] == Found {
				renewal.Found = append(renewal.Found, i)
			}
		}
		// Advance since, because a newly elected leader can confirm that a key is unchanged only relative
		// to a recent version.
		held = renewal.Unchanged
		since = max(since, r.Version)
		if !h.released.Load() {
			onRenewal(renewal)
		}
	}
	if h.released.Load() { // release again, in case the last renewal arrived after the release and restored the leases
		h.load.Release(keys, nil)
	}
}

// Release stops the renewals, and calls [Load.Release] for the held keys. Only the first call takes effect.
func (h *Hold) Release(absent []bool) {
	wasReleased := h.released.Swap(true)
	if !wasReleased {
		h.timer.Stop()
		h.load.Release(h.keys, absent)
	}
}
