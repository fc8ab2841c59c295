package partition

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/cluster"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/roster"
)

const (
	// Fewest is the number of partitions. If there are more than fewNodes members at the beginning,
	// there are twice as many.
	Fewest   = 16
	fewNodes = 7
	// lookPause is the time between two looks of the home leader at the partitions, unless
	// something has happened.
	lookPause = time.Second
	// fillPause is that time while a node receives a partition.
	fillPause = 2 * time.Millisecond
	// maxFills is the maximum number of partitions that are sent at the same time.
	maxFills = 4
	// maxLeaderless is how long a partition may be without a leader before its next generation
	// begins.
	maxLeaderless = time.Second
	// maxBegin is how long a node may write the state of a new generation to disk, before the
	// partition goes on without the node.
	maxBegin = 30 * time.Second
	// openPause is the time between two requests to create the partitions.
	openPause = 50 * time.Millisecond
)

// leading is the work of the home leader: it changes the placement table when nodes come and go.
type leading struct {
	*Partitions
	member     *cluster.Member
	roster     looker
	leaderless map[int]time.Time // since when a partition has had no leader
	filling    map[int]string    // the nodes that are about to receive a partition
	space      int64             // the memory that the nodes had for partitions before there were any
	grew       time.Time         // when space last grew
	usage      []placement.Usage // at the last look
}

// looker knows how the members do, see [roster.Roster].
type looker interface {
	Look(ctx context.Context, slow []string) *roster.Table
	Table() *roster.Table
}

func newLeading(p *Partitions, m *cluster.Member) *leading {
	return &leading{Partitions: p, member: m, roster: m.Roster, leaderless: make(map[int]time.Time),
		filling: make(map[int]string), grew: time.Now()}
}

// lead looks after the partitions while this node leads the home group, until ctx ends.
func (p *Partitions) lead(ctx context.Context, m *cluster.Member) {
	var l *leading
	for ctx.Err() == nil {
		pause := time.Hour
		if p.All() != nil { // a cluster that has lost everything begins again without a table
			p.wanted.CompareAndSwap(0, int32(p.cfg.Copies))
		}
		switch {
		case !m.Home().IsLeader():
			l = nil
			p.leaving.reset()
			if t, _, err := p.table.load(); t == nil && err == nil && p.wanted.Load() > 0 {
				p.askOpen(ctx, m)
				pause = openPause
			}
		case l == nil:
			p.leaving.reset() // also if this node leads from the beginning
			l = newLeading(p, m)
			fallthrough
		default:
			pause = l.step(ctx)
		}
		select {
		case <-ctx.Done():
		case <-p.woken:
		case <-time.After(pause):
		}
	}
}

// step looks at all partitions once, and returns the time until the next look.
func (l *leading) step(ctx context.Context) time.Duration {
	t, version, err := l.table.load()
	switch {
	case err != nil && t == nil:
		return lookPause // only another process can lead the partitions
	case err != nil:
		return l.store(ctx, version, t)
	}
	if t == nil && l.wanted.Load() == 0 {
		return time.Hour
	}
	number := l.looked.begin()
	look := l.look(ctx, t, nil)
	if look == nil || len(look.living) == 0 {
		return fillPause
	}
	if t == nil {
		if !l.hasSpace(look) {
			return fillPause
		}
		first := l.firstTable(look.living)
		l.measure(first, look)
		look.setLimits(first)
		return l.store(ctx, 0, first)
	}
	l.decide(ctx, t, look)
	l.looked.finish(number, look.missing(t))
	l.leaving.looked(number, look)
	l.member.Roster.SetPartitions(look.rows(t))
	next := &table{Copies: t.Copies, Rows: slices.Clone(t.Rows)}
	inherited := l.inherit(next, look)
	changed := l.change(ctx, next, look) || inherited
	begun := l.cfg.Dir != "" && look.setBegun(next)
	if look.setLimits(next) || changed || begun {
		return l.store(ctx, version, next)
	}
	if len(l.filling) > 0 || len(l.leaderless) > 0 {
		return fillPause
	}
	return lookPause
}

// look gets new reports from the members that are well, and from the slow ones that are needed. It
// returns nil if this node does not lead.
func (l *leading) look(ctx context.Context, t *table, needed []string) *look {
	members := l.roster.Look(ctx, needed)
	if members == nil {
		return nil
	}
	k := newLook(members, needed)
	if more := k.needed(t); needed == nil && more != nil {
		return l.look(ctx, t, more)
	}
	return k
}

// store writes the next table. The next look follows at once, unless that has failed.
func (l *leading) store(ctx context.Context, old uint64, next *table) time.Duration {
	if err := l.table.store(ctx, old, next); err != nil && !errors.Is(err, errTableChanged) {
		l.cfg.Log.Debug("placing the partitions", "error", err)
		return fillPause
	}
	return 0
}

func (l *leading) firstTable(living []placement.Member) *table {
	count := Fewest
	if len(living) > fewNodes {
		count = 2 * Fewest
	}
	if all := l.All(); all != nil { // of a cluster that has lost everything: the other nodes are about to join
		count = len(all)
	}
	t := &table{Copies: int(l.wanted.Load()), Rows: make([]row, count)}
	want := placement.Assign(make([][]string, count), living, t.Copies)
	spreadLeaders(want, nil)
	for i := range t.Rows {
		t.Rows[i].Row = placement.Row{Generation: 1, Voters: want[i], Begin: emptyAt(1)}
		t.Rows[i].Cluster = l.member.Home().Cluster()
	}
	return t
}

// spreadLeaders puts one node of each partition first, so that all nodes lead about the same number
// of partitions. The nodes in last lead only where no other node can.
func spreadLeaders(want [][]string, last []string) {
	leads := make(map[string]int)
	for _, node := range last {
		leads[node] = len(want)
	}
	for _, nodes := range want {
		slices.SortStableFunc(nodes, func(a, b string) int { return leads[a] - leads[b] })
		leads[nodes[0]]++
	}
}

// decide decides which nodes shall hold the partitions, and which partitions need another
// generation now.
func (l *leading) decide(ctx context.Context, t *table, k *look) {
	held, receiving := make([][]string, len(t.Rows)), make([][]string, len(t.Rows))
	for i, r := range t.Rows {
		held[i] = slices.DeleteFunc(slices.Clone(r.Voters), func(v string) bool { return !k.lives(v) })
		for node := range k.nodes { // also on behalf of a former home leader
			if !r.isVoter(node) && k.hasReplica(node, i, r.Generation) {
				receiving[i] = append(receiving[i], node)
			}
		}
	}
	l.measure(t, k)
	k.want = k.memory.Fit(held, k.staying(), t.Copies)
	for _, nodes := range k.want {
		k.fitting = append(k.fitting, len(nodes))
	}
	spreadLeaders(k.want, k.apart)
	maps.DeleteFunc(l.filling, func(i int, node string) bool {
		return !k.lives(node) || !slices.Contains(k.want[i], node) || t.Rows[i].isVoter(node)
	})
	for i, nodes := range receiving {
		for _, node := range nodes {
			if _, begun := l.filling[i]; slices.Contains(k.want[i], node) && !begun {
				l.filling[i] = node
			} else if l.filling[i] != node {
				l.abandon(ctx, k, i, t.Rows[i].Generation, node)
			}
		}
	}
	for i := range t.Rows {
		if !t.Rows[i].isFormer(l.member) && l.mustChange(ctx, k, i, &t.Rows[i]) {
			k.change = append(k.change, i)
		}
	}
}

// mustChange reports whether the next generation of a partition must begin now. If other nodes
// shall hold the partition, it has them filled first.
func (l *leading) mustChange(ctx context.Context, k *look, i int, r *row) bool {
	if k.hasEnded(i, r.Generation) || slices.ContainsFunc(r.Voters, func(v string) bool { return !k.lives(v) }) {
		return true
	}
	if slices.ContainsFunc(r.Voters, func(v string) bool { return i < len(k.nodes[v]) && k.nodes[v][i].Begins }) {
		delete(l.leaderless, i)
		return false
	}
	leader := k.leader(i, r.Generation)
	if leader != "" {
		delete(l.leaderless, i)
	} else if since, ok := l.leaderless[i]; !ok {
		l.leaderless[i] = time.Now()
		return false
	} else if time.Since(since) < maxLeaderless {
		return false
	} else {
		if len(r.Voters) == 2 {
			k.want[i] = k.want[i][:1] // both live, and may not reach each other
		}
		return true
	}
	node, begun := l.filling[i]
	if !begun {
		next := slices.IndexFunc(k.want[i], func(n string) bool { return !r.isVoter(n) })
		if next < 0 {
			return len(k.want[i]) < len(r.Voters) ||
				slices.Contains(k.apart, leader) && !slices.Contains(k.apart, k.want[i][0])
		}
		node = k.want[i][next]
		// a node makes room for one partition at a time
		if len(l.filling) < maxFills && !slices.Contains(slices.Collect(maps.Values(l.filling)), node) {
			l.filling[i] = node
		}
		return false
	}
	return k.memory.HasRoom(k.voters, i, node) && l.fill(ctx, k, leader, node, i, r.Generation)
}

// tell sends a request to a node, unless the node has become slow since the look. Otherwise all
// partitions would wait for one timeout after the other.
func (l *leading) tell(ctx context.Context, k *look, node string, q *request) (response, error) {
	if id := string(serverOf(node)); l.roster.Table().Row(id).Health > k.members.Row(id).Health {
		return response{}, fmt.Errorf("%s has stopped answering in time", id)
	}
	return l.exchange(ctx, l.member, node, q)
}

// abandon makes a node drop a partition that it has begun to receive, and shall not hold any more.
func (l *leading) abandon(ctx context.Context, k *look, partition int, generation uint64, node string) {
	q := &request{Ask: askAbandon, Items: []item{{partition, generation, []string{node}}}}
	for _, to := range []string{k.leader(partition, generation), node} {
		if to == "" {
			continue
		}
		if _, err := l.tell(ctx, k, to, q); err != nil {
			l.cfg.Log.Debug("giving up the way of a partition to a node", "partition", partition, "node", node,
				"error", err)
		}
	}
}

// fill has the leader of a partition send everything to a node, and reports whether the node has
// everything.
func (l *leading) fill(ctx context.Context, k *look, leader, node string, partition int, generation uint64) bool {
	ask := func(to string, a ask) (answer, bool) {
		r, err := l.tell(ctx, k, to, &request{
			Ask:   a,
			Items: []item{{partition, generation, []string{node}}},
		})
		if err != nil || len(r.Items) != 1 || r.Items[0].Error != "" {
			l.cfg.Log.Debug("sending a partition", "partition", partition, "to", node, "error", err, "answer", r.Items)
			return answer{}, false
		}
		return r.Items[0], true
	}
	if _, ok := ask(node, askReceive); !ok {
		return false
	}
	a, ok := ask(leader, askAdd)
	return ok && a.Ready
}

// change ends the generations that must end, and puts the next ones into the table. It reports
// whether there are any.
func (l *leading) change(ctx context.Context, next *table, k *look) (changed bool) {
	if len(k.change) == 0 {
		return false
	}
	leaders, others := make(map[string][]item), make(map[string][]item)
	for _, i := range k.change {
		r := &next.Rows[i]
		leader := k.leader(i, r.Generation)
		for _, node := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(r.Voters, k.want[i])))) {
			switch {
			case !k.lives(node) || !r.isVoter(node) && !k.hasReplica(node, i, r.Generation):
			case node == leader:
				leaders[node] = append(leaders[node],
					item{i, r.Generation, slices.DeleteFunc(slices.Clone(k.want[i]), func(n string) bool {
						return !k.hasReplica(n, i, r.Generation)
					})})
			default:
				others[node] = append(others[node], item{i, r.Generation, nil})
			}
		}
	}
	var reports haltReports
	l.halt(ctx, k, leaders, &reports) // first, so that the others get everything that it has logged
	l.halt(ctx, k, others, &reports)
	for _, i := range k.change {
		r := &next.Rows[i]
		if since, ok := l.leaderless[i]; !ok {
			l.leaderless[i] = time.Now()
		} else if time.Since(since) > maxLeaderless {
			k.nodes = nil // give up the nodes that do not answer
		}
		if slices.ContainsFunc(r.Voters, func(v string) bool {
			return k.lives(v) && k.nodes != nil &&
				!reports.has(i, v)
		}) {
			continue // without that node, the next death could lose the partition
		}
		if following, ok := r.Next(l.withFiles(k.want[i], r), reports.logs[i]); ok {
			if !l.leaving.begin(following.Voters, r.Voters) {
				continue
			}
			r.Row, changed = following, true
			delete(l.leaderless, i)
			delete(l.filling, i)
		} else if !slices.ContainsFunc(r.Voters, func(v string) bool {
			return !k.isGone(v) &&
				!reports.has(i, v)
		}) {
			r.Generation++
			r.Voters, r.Begin, r.Begun, r.Kept = k.want[i], emptyAt(r.Generation), false, false
			r.Lost, r.LostAt, changed = r.Lost+1, time.Now(), true
			l.cfg.Log.Warn("a partition has lost too many copies at once, and begins again without entries", "event",
				"partition_lost", "partition", i)
		}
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
func (l *leading) halt(ctx context.Context, k *look, nodes map[string][]item, reports *haltReports) {
	var asking panics.Group
	for node, items := range nodes {
		asking.Go(func() {
			r, err := l.tell(ctx, k, node, &request{Ask: askHalt, Items: items})
			if err != nil {
				l.cfg.Log.Debug("ending generations", "node", node, "error", err)
				return
			}
			reports.mu.Lock()
			defer reports.mu.Unlock()
			if reports.logs == nil {
				reports.logs, reports.missing = make(map[int][]placement.Report), make(map[int][]string)
			}
			for i, a := range r.Items[:min(len(r.Items), len(items))] {
				switch partition := items[i].Partition; {
				case a.Error == "":
					a.Report.Node = node // which no other node can name
					reports.logs[partition] = append(reports.logs[partition], a.Report)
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
