package membership

import (
	"time"
)

const (
	// refusedTimeout is how long a bootstrapper (the node that collects promises to form a cluster; see
	// [promise]) must refuse connections before it is considered gone.
	refusedTimeout = time.Second
	// silenceTimeout is how long a bootstrapper must be unresponsive before it is considered gone. With
	// more than four seeds, all other seeds must also agree. See promiseLapsed.
	silenceTimeout = 10 * time.Second
)

// promiseLapsed reports whether this node's promise is void, because the bootstrapper is gone, or has
// aborted its attempt and its ReleasePromiseRequest was lost.
//
// An unresponsive bootstrapper may still be running behind a network partition, so its silence voids the
// promise only if that cannot lead to two working clusters. With up to four seeds it cannot: a second
// cluster needs so many of the nodes that the bootstrapper is left without a quorum. For more seeds, see
// package lifecycle.
func (js *joinedState) promiseLapsed(heldPromise promise, p pollResult) bool {
	t := &js.timers
	if t.bootstrapper != heldPromise.to {
		t.bootstrapper, t.silentSince, t.refusedSince = heldPromise.to, time.Time{}, time.Time{}
	}
	if r, ok := p.responses[heldPromise.name]; ok {
		t.silentSince, t.refusedSince = time.Time{}, time.Time{}
		if r.NextIncarnation == heldPromise.to {
			return false // the bootstrapper is about to recover in that incarnation
		}
		if r.Incarnation != heldPromise.to {
			return true
		}
		return r.Cluster == 0 && (r.Round > heldPromise.round || r.Round == heldPromise.round && !r.Bootstrapping)
	}
	if heldPromise.to == js.metadata.Incarnation {
		return false
	}
	if !p.connRefused(heldPromise.name) {
		t.refusedSince = time.Time{}
	}
	if silent := hasLasted(&t.silentSince, silenceTimeout); silent && js.seeds.maxNodes() <= 4 &&
		!heldPromise.seedsDiffer {
		return true
	}
	return p.connRefused(heldPromise.name) && hasLasted(&t.refusedSince, refusedTimeout)
}

// hasLasted reports whether d has passed since *since. If *since is zero, it first sets it to the current
// time.
func hasLasted(since *time.Time, d time.Duration) bool {
	if since.IsZero() {
		*since = time.Now()
	}
	return time.Since(*since) >= d
}
