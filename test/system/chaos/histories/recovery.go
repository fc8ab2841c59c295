package histories

import (
	"slices"
	"time"
)

// recordRecovery records when all services had recovered from the last event, if they have. From then on, that event
// explains no failed call.
func (w *world) recordRecovery(lastEvent time.Time) {
	since := lastEvent.Sub(w.start)
	latest := since
	for _, s := range w.services {
		latest = max(latest, s.recoveredAt(since))
	}
	if latest != forever {
		w.faults.Recovered(w.start.Add(latest))
	}
}

// recoveredAt returns the time by which one cluster had accepted a write on each running node, or forever. Only the
// writes after since count.
func (s *service) recoveredAt(since time.Duration) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := since
	for n := range s.running {
		i := slices.IndexFunc(s.writes, func(w write) bool {
			return w.node == n && w.from > since && w.cluster == s.writes[len(s.writes)-1].cluster
		})
		if i < 0 {
			return forever
		}
		at = max(at, s.writes[i].to)
	}
	return at
}
