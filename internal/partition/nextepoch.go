package partition

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/placement"
)

const (
	// survivorTimeout and survivorGrace apply after a recovery replaces the cluster. A partition waits up
	// to survivorTimeout for the surviving nodes that hold its replicas to join the new cluster. It waits
	// only for survivorGrace if the replicas of the nodes that have joined already contain every acknowledged
	// write.
	survivorTimeout = 30 * time.Second
	survivorGrace   = time.Second
	// cutOffTimeout is how long a partition waits for silent replicas without files, if it may hold the only copy of
	// an entry. The wait needs its own limit, because their members may never be removed.
	cutOffTimeout = time.Minute
)

// advanceEpochs starts a new epoch, that is, a new Raft group with new voters, for each partition that needs
// one. It seals (permanently stops) the current replicas, and puts the next epochs into the table. It reports
// whether it changed the table.
func (c *coordinator) advanceEpochs(ctx context.Context, next *placementTable, cv *clusterView) (changed bool) {
	if len(cv.needNewEpoch) == 0 {
		return false
	}
	reports := c.sealReplicas(ctx, next, cv)
	// A metadata leader without a quorum must not declare a partition lost. The table update would stay in
	// its log, a later recovery would commit it, and the partition's remaining replicas would be discarded.
	hasQuorum := sync.OnceValue(func() bool { return c.member.Metadata().HasQuorum(ctx) })
	mayHoldOnlyCopy := sync.OnceValue(c.hasNoEvictionMap)
	for _, i := range cv.needNewEpoch {
		r := &next.Rows[i]
		if _, ok := c.leaderlessSince[i]; !ok {
			c.leaderlessSince[i] = time.Now()
		}
		waited := time.Since(c.leaderlessSince[i])
		timedOut := waited > leaderlessTimeout
		isAwaited := func(v processID) bool { return cv.isLive(v) && !reports.has(i, v) }
		mayReturn := func(v processID) bool {
			if cv.isGone(v) || reports.has(i, v) {
				return false
			}
			return !cv.mayBeGone(v) || (waited < cutOffTimeout && mayHoldOnlyCopy())
		}
		if !timedOut && slices.ContainsFunc(r.Voters, isAwaited) {
			continue // wait for the live voter: without it, one more failure could lose the partition
		}
		canWait := slices.ContainsFunc(r.Voters, mayReturn)
		if successor, ok := c.successor(r, cv.wantNodes[i], reports.logs[i], canWait); ok {
			admitted := c.departures.admitEpoch(successor.Voters, r.Voters)
			if !admitted {
				continue
			}
			r.Row = successor
		} else if !canWait && hasQuorum() {
			c.cfg.Log.Warn("partition lost too many replicas and was reset; its data is lost", "event",
				"partition_lost", "partition", i, "replicas", placement.NodesOf(r.Voters))
			r.Epoch++
			r.Voters = cv.wantNodes[i]
			r.Start = emptyStart(r.Epoch)
			r.Started = false
			r.Retained = false
			r.LossCount++
			r.LostAt = time.Now()
		} else {
			continue
		}
		// Restart the timer, so that the new epoch has all of leaderlessTimeout to elect a leader.
		delete(c.leaderlessSince, i)
		delete(c.transfers, i)
		changed = true
	}
	return changed
}

// hasNoEvictionMap reports whether any process has opened a partitioned map with NoEviction, which Authoritative
// implies. The entries of other maps can be reloaded, so an empty partition serves them better than one that waits.
func (c *coordinator) hasNoEvictionMap() bool {
	for id, r := range c.cfg.Metadata.State.Registry.Registrations() {
		policy := r.Declared[command.FieldPolicy]
		if id.Type.IsPartitioned() && policy.Valid && command.Policy(policy.Value) == command.NoEviction {
			return true
		}
	}
	return false
}

// sealReplicas seals the live replicas of the partitions that need a new epoch, and returns their reports.
func (c *coordinator) sealReplicas(ctx context.Context, t *placementTable, cv *clusterView) *sealReports {
	leaders := make(map[processID][]sealTarget)
	others := make(map[processID][]sealTarget)
	for _, i := range cv.needNewEpoch {
		r := &t.Rows[i]
		leader := cv.leader(i, r.Epoch)
		for _, node := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(r.Voters, cv.wantNodes[i])))) {
			switch {
			case !cv.isLive(node) || (!r.isVoter(node) && !cv.hasReplica(node, i, r.Epoch)):
			case node == leader:
				lacksReplica := func(n processID) bool { return !cv.hasReplica(n, i, r.Epoch) }
				followers := slices.DeleteFunc(slices.Clone(cv.wantNodes[i]), lacksReplica)
				leaders[node] = append(leaders[node], sealTarget{epochID{i, r.Epoch}, followers})
			default:
				others[node] = append(others[node], sealTarget{epochID: epochID{i, r.Epoch}})
			}
		}
	}
	reports := new(sealReports)
	c.seal(ctx, cv, leaders, reports) // leaders first, so that the followers receive their whole logs
	c.seal(ctx, cv, others, reports)
	return reports
}

// successor is like [placement.Row.Next], but keeps the partition on disk if nodes use data directories. canWait
// reports whether a voter that has not responded may still do so.
//
// A new node has received the partition only in memory, and may stop before it writes its files, while a node that is
// no longer a voter deletes its files at once. So an old voter stays for one more epoch if the partition would
// otherwise depend on new nodes.
func (c *coordinator) successor(r *row, want []processID, logs []placement.Report, canWait bool) (placement.Row, bool) {
	next, ok := r.Next(want, logs)
	if !ok || !c.storage.isDurable() || placement.Survives(next.Voters, r.Voters) {
		return next, ok
	}
	next, _ = r.Next([]processID{next.Voters[0], r.Voters[0]}, logs) // Next substitutes an old voter that can stay
	isOnDisk := placement.Survives(next.Voters, r.Voters)
	return next, isOnDisk || !canWait // a copy in memory is better than an empty partition
}

// sealReports collects the responses to seal requests.
type sealReports struct {
	mu      sync.Mutex                 // guards the fields below
	logs    map[int][]placement.Report // by partition
	missing map[int][]processID        // nodes that should hold a replica but do not
}

// has reports whether node responded about partition.
func (s *sealReports) has(partition int, node processID) bool {
	return slices.Contains(s.missing[partition], node) ||
		slices.ContainsFunc(s.logs[partition], func(p placement.Report) bool { return p.Node == node })
}

// seal seals replicas on several nodes in parallel, and adds the responses to reports.
func (c *coordinator) seal(ctx context.Context, cv *clusterView, nodes map[processID][]sealTarget,
	reports *sealReports) {
	var wg panics.Group
	for node, items := range nodes {
		wg.Go(func() {
			r, err := callNode(ctx, c, cv, node, methodSeal, sealRequest{items})
			if err != nil {
				c.cfg.Log.Debug("failed to request sealing of replicas before starting a new partition epoch",
					"node", node, "error", err)
				return
			}
			reports.mu.Lock()
			defer reports.mu.Unlock()
			if reports.logs == nil {
				reports.logs = make(map[int][]placement.Report)
				reports.missing = make(map[int][]processID)
			}
			for i, a := range r.Results[:min(len(r.Results), len(items))] {
				switch partition := items[i].Partition; {
				case a.Error == "":
					a.Log.Node = node
					reports.logs[partition] = append(reports.logs[partition], a.Log)
				case a.Missing:
					reports.missing[partition] = append(reports.missing[partition], node)
				default:
					c.cfg.Log.Debug("failed to seal replica before starting a new partition epoch", "node", node,
						"partition", items[i].Partition, "error", a.Error)
				}
			}
		})
	}
	wg.Wait()
}

// adoptRetained handles the rows that were written before a recovery. It replaces their voters with the new
// IDs of the surviving nodes that retained their replicas, and reports whether it changed the table.
func (c *coordinator) adoptRetained(next *placementTable, cv *clusterView) (changed bool) {
	for i := range next.Rows {
		r := &next.Rows[i]
		if !r.isPreviousCluster(c.member) {
			continue
		}
		successors := make(map[processID]processID)
		awaited := slices.Clone(r.Voters)
		if h := c.previousProcess.Load(); h != nil && len(h.survivors) > 0 {
			awaited = slices.DeleteFunc(awaited, func(v processID) bool {
				return !slices.Contains(h.survivors, v.Node())
			})
		}
		for node, replicas := range cv.replicas {
			if i < len(replicas) {
				awaited = slices.DeleteFunc(awaited, func(v processID) bool { return v == replicas[i].PreviousID })
				if replicas[i].Retained {
					successors[replicas[i].PreviousID] = node
				}
			}
		}
		voters, complete := r.Inherit(successors)
		since, ok := c.leaderlessSince[i]
		if !ok {
			c.leaderlessSince[i] = time.Now()
			continue
		}
		timeout := survivorTimeout
		if complete {
			timeout = survivorGrace
		}
		if len(awaited) == 0 || time.Since(since) > timeout {
			r.Voters = voters
			r.Cluster = c.member.Metadata().Cluster()
			r.Retained = true
			changed = true
			delete(c.leaderlessSince, i)
		}
	}
	return changed
}
