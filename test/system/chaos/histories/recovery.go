package histories

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
)

const (
	// replicaWait is how long a partition waits for unreachable replicas without data directories.
	replicaWait = 3 * time.Second
	// silentReplicaWait is how much longer it waits for one that is silent, unless that member is removed. That holds
	// only if some map has NoEviction, as all partitioned maps of the histories do.
	silentReplicaWait = time.Minute
	// rejoinWait is how long a partition of a recovered cluster waits for a survivor to join with its replica.
	rejoinWait = 30 * time.Second
)

// recordRecovery records when all services had recovered from the last event, if they have. From then on, that event
// explains no failed call.
func (w *world) recordRecovery(lastEvent time.Time) {
	// Excuse: every event is a fault that explains failed calls, until one cluster has accepted a write on each running
	// node; see docs/guarantees.md#failures. The fault also lasts while no node runs, and while two processes have one
	// name.
	since := lastEvent.Sub(w.start)
	latest := since
	for _, s := range w.services {
		latest = max(latest, s.recoveredAt(since))
	}
	if hasRecovered(since, latest, time.Since(w.start)) {
		w.faults.Recovered(w.start.Add(latest))
	}
}

// hasRecovered reports whether a recovery at the given time follows its event, and has happened by now. Without a
// running node, no write has shown anything. A recovery in the future would also end the faults of the next events.
func hasRecovered(event, at, now time.Duration) bool { return event < at && at <= now }

// recoveredAt returns the time by which one cluster had accepted a write on each running node, or forever. Only the
// writes after since count.
func (s *service) recoveredAt(since time.Duration) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := since
	running := map[string]string{} // the IDs, by name
	for n := range s.running {
		i := slices.IndexFunc(s.writes, func(w write) bool {
			return w.node == n && w.from > since && w.cluster == s.writes[len(s.writes)-1].cluster
		})
		if i < 0 {
			return forever
		}
		at = max(at, s.writes[i].to)
		running[transport.TrimIncarnation(s.writes[i].id)] = s.writes[i].id
	}
	if len(running) < len(s.running) { // a process has taken a seed's name through a stale record, and is still a fault
		return forever
	}
	// Excuse: calls may fail while a partition may be waiting for two members that are down; see
	// docs/partitioned-maps.md#guarantees. Without data directories, that wait counts for replicaWait, or for
	// silentReplicaWait longer if one of them drops packets.
	awaitedUntil := s.replicasAwaitedUntil(running)
	if !s.durable {
		limit := since + replicaWait
		wasMember := func(e exit) bool {
			isOfCluster := len(s.writes) > 0 && s.clusters[e.id] == s.writes[len(s.writes)-1].cluster
			return isOfCluster && cmp.Or(s.removed[e.id], forever) > since
		}
		if s.hasPartitions.Load() && s.hasSilentMember(wasMember) {
			limit += silentReplicaWait
		}
		awaitedUntil = min(awaitedUntil, limit)
	}
	return max(at, awaitedUntil, s.survivorAwaitedUntil())
}

// hasSilentMember reports whether the others cannot tell that a process has crashed, because their packets to it are
// dropped. Only the exits for which wasMember returns true count. The caller holds mu.
func (s *service) hasSilentMember(wasMember func(exit) bool) bool {
	return slices.ContainsFunc(s.exits, func(e exit) bool {
		addr, hasCrashed := s.crashAddrs[e.id]
		isCutOff := func(n *node) bool { return s.running[n] != nil && s.isCut(n, e.node) }
		isSilent := s.blackholed[addr] || slices.ContainsFunc(s.nodes, isCutOff)
		return hasCrashed && isSilent && wasMember(e)
	})
}

// countDownWith returns how many members of e's cluster have been down together with e, including e. One that had just
// been removed counts too, because its replicas may not have been rebuilt. The caller holds mu.
func (s *service) countDownWith(e exit) (count int) {
	for _, other := range s.exits {
		if s.clusters[other.id] == s.clusters[e.id] && cmp.Or(s.removed[other.id], forever) > e.at-maxLag {
			count++
		}
	}
	return count
}

// survivorAwaitedUntil returns until when a partition may wait for a member that survived a recovery, but exited before
// it accepted a write in the new cluster. It returns 0 if there is no such member. The caller holds mu.
func (s *service) survivorAwaitedUntil() time.Duration {
	if !s.hasPartitions.Load() || len(s.writes) == 0 {
		return 0
	}
	f := s.formations[s.writes[len(s.writes)-1].cluster]
	if f == nil || f.previous == "" {
		return 0
	}
	writes := slices.DeleteFunc(slices.Clone(s.writes), func(w write) bool { return w.cluster != f.cluster })
	for _, e := range s.exits {
		wasSurvivor := e.at >= f.at && s.clusters[f.ids[e.node]] == f.previous
		wasCutOff := s.wasBroken(before(f.at, attemptTime), cut, between(f.coordinator, e.node))
		hadJoined := slices.ContainsFunc(writes, func(w write) bool { return w.node == e.node && w.to <= e.at })
		// Excuse: calls may fail while a partition waits rejoinWait for that member; see
		// docs/failures.md#partitioned-maps.
		if wasSurvivor && !wasCutOff && !hadJoined {
			return writes[0].to + rejoinWait
		}
	}
	return 0
}

// replicasAwaitedUntil returns until when two members were down and not removed, or 0. They may hold both replicas of
// a partition, which then waits for them. The caller holds mu.
func (s *service) replicasAwaitedUntil(running map[string]string) time.Duration {
	removals := map[string]time.Duration{}
	for _, w := range s.writes {
		isDown := running[transport.TrimIncarnation(w.id)] != w.id
		if isDown && w.cluster == s.writes[len(s.writes)-1].cluster {
			removals[w.id] = cmp.Or(s.removed[w.id], forever)
		}
	}
	if len(removals) < 2 {
		return 0
	}
	return slices.Sorted(maps.Values(removals))[len(removals)-2]
}
