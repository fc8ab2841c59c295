package partition

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/placement"
)

const (
	// maxReturn is how long a partition waits for a survivor with a copy, and shortReturn how long
	// if the copies that have arrived are enough.
	maxReturn   = 30 * time.Second
	shortReturn = time.Second
)

// change ends the generations that must end, and puts the next ones into the table. It reports
// whether there are any.
func (l *leading) change(ctx context.Context, next *table, k *look) (changed bool) {
	if len(k.change) == 0 {
		return false
	}
	leaders, others := make(map[string][]sealTarget), make(map[string][]sealTarget)
	for _, i := range k.change {
		r := &next.Rows[i]
		leader := k.leader(i, r.Epoch)
		for _, node := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(r.Voters, k.want[i])))) {
			switch {
			case !k.lives(node) || !r.isVoter(node) && !k.hasReplica(node, i, r.Epoch):
			case node == leader:
				leaders[node] = append(leaders[node],
					sealTarget{epochID{i, r.Epoch}, slices.DeleteFunc(slices.Clone(k.want[i]), func(n string) bool {
						return !k.hasReplica(n, i, r.Epoch)
					})})
			default:
				others[node] = append(others[node], sealTarget{epochID: epochID{i, r.Epoch}})
			}
		}
	}
	var reports haltReports
	l.halt(ctx, k, leaders, &reports) // first, so that the others get everything that it has logged
	l.halt(ctx, k, others, &reports)
	// A leader without a majority must not log a loss. A recovery would keep that log entry, and
	// drop the copies that are left.
	leads := sync.OnceValue(func() bool { return l.member.Home().HasMajority(ctx) })
	for _, i := range k.change {
		r := &next.Rows[i]
		if since, ok := l.leaderless[i]; !ok {
			l.leaderless[i] = time.Now()
		} else if time.Since(since) > maxLeaderless {
			k.nodes = nil // give up the nodes that do not answer
		}
		if slices.ContainsFunc(r.Voters, func(v string) bool {
			return k.lives(v) && k.nodes != nil && !reports.has(i, v)
		}) {
			continue // without that node, the next death could lose the partition
		}
		if following, ok := r.Next(l.withFiles(k.want[i], r), reports.logs[i]); ok {
			if !l.leaving.begin(following.Voters, r.Voters) {
				continue
			}
			r.Row = following
		} else if !slices.ContainsFunc(r.Voters, func(v string) bool {
			return !k.isGone(v) && !reports.has(i, v)
		}) && leads() {
			r.Epoch++
			r.Voters, r.Start, r.Started, r.Retained = k.want[i], emptyAt(r.Epoch), false, false
			r.LossCount, r.LostAt = r.LossCount+1, time.Now()
			l.cfg.Log.Warn("a partition has lost too many copies at once, and begins again without entries", "event",
				"partition_lost", "partition", i)
		} else {
			continue
		}
		// The new epoch gets the full time for its election.
		delete(l.leaderless, i)
		delete(l.filling, i)
		changed = true
	}
	return changed
}

// withFiles returns the nodes that shall hold the next generation. With data directories, the
// former node of an only copy holds it for one generation longer: the next node has received the
// partition in memory, and may crash before it has written its files.
func (l *leading) withFiles(want []string, r *row) []string {
	if l.cfg.Dir == "" || len(want) != 1 || len(r.Voters) != 1 || r.isVoter(want[0]) {
		return want
	}
	return []string{want[0], r.Voters[0]}
}

// haltReports has the answers of nodes that were asked to end their replicas.
type haltReports struct {
	mu      sync.Mutex                 // guards the fields below
	logs    map[int][]placement.Report // by partition
	missing map[int][]string           // the nodes that should have a replica, and have none
}

// has reports whether a node has answered.
func (h *haltReports) has(partition int, node string) bool {
	return slices.Contains(h.missing[partition], node) ||
		slices.ContainsFunc(h.logs[partition], func(p placement.Report) bool { return p.Node == node })
}

// halt ends replicas, and collects the reports about their logs.
func (l *leading) halt(ctx context.Context, k *look, nodes map[string][]sealTarget, reports *haltReports) {
	var asking panics.Group
	for node, items := range nodes {
		asking.Go(func() {
			r, err := tell(ctx, l, k, node, methodSeal, sealRequest{items})
			if err != nil {
				l.cfg.Log.Debug("ending generations", "node", node, "error", err)
				return
			}
			reports.mu.Lock()
			defer reports.mu.Unlock()
			if reports.logs == nil {
				reports.logs, reports.missing = make(map[int][]placement.Report), make(map[int][]string)
			}
			for i, a := range r.Results[:min(len(r.Results), len(items))] {
				switch partition := items[i].Partition; {
				case a.Error == "":
					a.Log.Node = node
					reports.logs[partition] = append(reports.logs[partition], a.Log)
				case a.Missing:
					reports.missing[partition] = append(reports.missing[partition], node)
				default:
					l.cfg.Log.Debug("ending a generation", "node", node, "partition", items[i].Partition,
						"error", a.Error)
				}
			}
		})
	}
	asking.Wait()
}

// inherit hands the rows of a former cluster to the survivors with their copies. It reports whether
// it has changed a row.
func (l *leading) inherit(next *table, k *look) (changed bool) {
	for i := range next.Rows {
		r := &next.Rows[i]
		if !r.isFormer(l.member) {
			continue
		}
		heirs, awaited := make(map[string]string), slices.Clone(r.Voters)
		if h := l.former.Load(); h != nil && len(h.survivors) > 0 {
			awaited = slices.DeleteFunc(awaited, func(v string) bool {
				return !slices.Contains(h.survivors, string(serverOf(v)))
			})
		}
		for node, replicas := range k.nodes {
			if i < len(replicas) {
				awaited = slices.DeleteFunc(awaited, func(v string) bool { return v == replicas[i].PreviousID })
				if replicas[i].Retained {
					heirs[replicas[i].PreviousID] = node
				}
			}
		}
		voters, whole := r.Inherit(heirs)
		if since, ok := l.leaderless[i]; !ok {
			l.leaderless[i] = time.Now()
		} else if d := time.Since(since); len(awaited) == 0 || d > maxReturn || whole && d > shortReturn {
			r.Voters, r.Cluster, r.Retained, changed = voters, l.member.Home().Cluster(), true, true
			delete(l.leaderless, i)
		}
	}
	return changed
}
