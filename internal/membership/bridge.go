package membership

import (
	"time"

	"github.com/inelpandzic/imdgo/internal/membership/lifecycle"
)

// This file connects the state machine to [joinedState], until the machine drives recovery too.

// update calls f between two steps.
func (m *machine) update(f func(*lifecycle.Machine)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f(m.state)
	m.publish()
}

// handOver passes the outcome of a recovery to the machine of a new incarnation, which takes over the promise.
func (r *recovery) handOver(m *lifecycle.Machine) {
	r.mu.Lock()
	defer r.mu.Unlock()
	m.Inherit(r.recoveredAs, lifecycle.ID{Name: r.promise.name, Incarnation: r.promise.to}, r.promise.seedsDiffer)
	r.promise = promise{}
}

// leaderFound records that the cluster has a leader, and so needs no recovery.
func (js *joinedState) leaderFound() {
	js.quorumLostAt = time.Time{}
	js.clearLostQuorum()
	js.cfg.Process.recovery.clearPromise(0)
}

func idsOf(candidates []candidate) (ids []lifecycle.ID) {
	for _, c := range candidates {
		ids = append(ids, c.id())
	}
	return ids
}
