package histories

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/test/system/chaos/call"
	"github.com/inelpandzic/imdgo/test/system/chaos/workload"
)

// In a history of handovers, nodes with slow disks close, leave, crash, join and restart within milliseconds of each
// other, and then all stop. No disk fails, and one seed never leaves, so no acknowledged entry may be lost.

const (
	// A history consists of handovers if its random seed is firstHandover plus a multiple of handoverEvery; see
	// firstAutoscaled.
	firstHandover = 70_008
	handoverEvery = 10

	fewPartitions  = 8 // more would cost CPU time
	initialEntries = 100
)

func isHandover(seed uint64) bool {
	return seed >= firstHandover && (seed-firstHandover)%handoverEvery == 0
}

// handovers is the state of such a history.
type handovers struct {
	*service
	pace       time.Duration                      // the longest pause between two events
	delays     map[*node]map[string]time.Duration // by failpoint
	background sync.WaitGroup                     // the calls of Close and Leave

	// mu guards these fields.
	stopping     map[*node]*imdgo.Cache // the processes that are in Close or Leave
	mustStay     map[*node]bool         // the nodes that close instead of leaving
	hasLeft      map[*node]bool
	acknowledged []string // the keys in the partitioned map
}

// runHandovers is [Run] for a history of handovers.
func (p *planner) runHandovers(cfg Config) (r Result) {
	failpoint.SetHook(p.onFailpoint) // the disks are fast until the partitions exist
	h := p.generateHandovers()
	p.run(nil) // starts the nodes
	p.events = nil
	p.planHandovers(h)
	err := h.fill()
	if err == nil {
		failpoint.SetHook(h.onFailpoint)
		ctx, cancel := context.WithCancel(context.Background())
		var writer sync.WaitGroup
		writer.Go(func() { h.write(ctx) })
		r.Events, r.Kinds = p.run(cfg.Only)
		cancel()
		writer.Wait()
		err = h.restartAndCount()
	}
	if err != nil {
		h.fail("no recovery of %s: %v", h.title(), err)
	}
	h.stopAll(h.nodes)
	p.close()
	r.Timeline = p.timeline
	r.Partitioned = true
	r.Calls = int64(len(h.acknowledged))
	if text := p.failure.Load(); text != nil {
		r.Violation = &workload.Violation{Text: *text, Calls: r.Timeline}
	}
	return r
}

// generateHandovers generates the service, and plans the start of its first nodes. Two more may join later.
func (p *planner) generateHandovers() *handovers {
	const ms = time.Millisecond
	size := oneOf(p, 3, 3, 3, 4, 5)
	replicas := oneOf(p, 1, 2, 2, 2, 3)
	s := &service{name: "shop", namespace: "production", firstName: 'a', discovery: byName, durable: true,
		maxVoters: 5, deadTimeout: time.Hour, replicas: replicas,
		options: []imdgo.Option{imdgo.WithPartitionCount(fewPartitions)}}
	p.addService(s)
	p.latency = oneOf(p, 2*ms, 8*ms)
	h := &handovers{service: s, pace: oneOf(p, 10*ms, 60*ms, 300*ms, 1500*ms),
		delays: map[*node]map[string]time.Duration{}, stopping: map[*node]*imdgo.Cache{}, hasLeft: map[*node]bool{}}
	for range size + 2 {
		h.delays[s.newMember()] = map[string]time.Duration{
			"entries stored":         oneOf(p, 0, ms, 5*ms),
			"placement table loaded": oneOf(p, 0, 0, 3*ms, 20*ms),
			"epoch written":          oneOf(p, ms, 10*ms, 50*ms, 400*ms),
		}
	}
	s.seeds = s.nodes[:oneOf(p, 3, size)]
	permanent := oneOf(p, s.seeds...)
	h.mustStay = map[*node]bool{permanent: true}
	p.logf("%v, WithReplicationFactor(%d); %s never leaves", s, replicas, permanent.name)
	for _, n := range s.nodes[:size] {
		p.launch(n, "starts", s.seeds)
	}
	return h
}

// planHandovers plans a few random events, possibly the departure of most nodes at once, and the end of all processes.
func (p *planner) planHandovers(h *handovers) {
	actions := map[string]func(*node){"closes": h.close, "leaves": h.leave, "crashes": h.crash, "starts": h.start}
	add := func(n *node, action string, pause time.Duration) {
		if action == "leaves" && h.mustStay[n] {
			action = "closes"
		}
		if !n.plannedAddr.IsValid() {
			n.plannedAddr = p.newAddr()
		}
		n.up = action == "starts"
		p.events = append(p.events, event{text: n.name + " " + action, do: func() { actions[action](n) },
			kind: "node with a slow disk " + action, service: h.service, pause: pause})
	}
	pause := func() time.Duration { return time.Duration(p.Int64N(int64(oneOf(p, h.pace/20, h.pace)))) }
	for range oneOf(p, p.IntN(3), 2+p.IntN(9)) {
		if n := oneOf(p, h.nodes...); n.up {
			add(n, oneOf(p, "closes", "closes", "leaves", "leaves", "crashes"), pause())
		} else {
			add(n, oneOf(p, "starts", "starts", "starts", "crashes"), pause()) // it may still be stopping
		}
	}
	scalesIn := len(p.events) < 3
	for _, n := range h.nodes {
		if scalesIn && n.up && !h.mustStay[n] {
			add(n, oneOf(p, "closes", "leaves"), oneOf(p, 0, 0, time.Millisecond, 5*time.Millisecond))
		}
	}
	p.last().pause += pause()
	ends := oneOf(p, []string{"closes"}, []string{"crashes"}, []string{"closes", "crashes"})
	for _, i := range p.Perm(len(h.nodes)) {
		if n := h.nodes[i]; n.plannedAddr.IsValid() {
			add(n, oneOf(p, ends...), pause())
		}
	}
}

// onFailpoint slows the disks down, and checks them at the moment when the fewest have a partition.
func (h *handovers) onFailpoint(point string, source any) (again bool) {
	i := slices.IndexFunc(h.nodes, func(n *node) bool { return source == h.clock.Node(n.name) })
	if i < 0 {
		return false
	}
	time.Sleep(h.delays[h.nodes[i]][point])
	switch point {
	case "epoch written":
		h.checkDisks()
	// Excuse: a leader that has removed an unreachable voter for another node's departure never calls Leave. That voter
	// may be the seed that never leaves, and the last member may delete everything; see
	// docs/operating.md#retire-an-instance.
	case "missing voter chosen":
		h.mu.Lock()
		defer h.mu.Unlock()
		h.mustStay[h.nodes[i]] = true
	}
	return false
}

// checkDisks reports a violation unless each partition has complete files on some node.
func (h *handovers) checkDisks() {
	h.mu.Lock()
	defer h.mu.Unlock()
	found := map[string]bool{}
	for _, n := range h.nodes {
		dirs, _ := os.ReadDir(filepath.Join(n.dataDir(), "partitions")) // a node need not have any
		for _, d := range dirs {
			partition, epoch, isEpoch := strings.Cut(d.Name(), "-")
			if isEpoch && !strings.HasSuffix(epoch, ".tmp") {
				found[partition] = true
			}
		}
	}
	if len(found) < fewPartitions {
		h.fail("partition on no disk: after %.3f s, only %d of %d have files", time.Since(h.world.start).Seconds(),
			len(found), fewPartitions)
	}
}

// start starts a node, unless it still has a process, or has left.
func (h *handovers) start(n *node) {
	h.mu.Lock()
	canStart := h.stopping[n] == nil && !h.hasLeft[n]
	h.mu.Unlock()
	if canStart {
		n.run(h.seeds, n.plannedAddr)
	}
}

func (h *handovers) close(n *node) { h.beginStop(n, false) }
func (h *handovers) leave(n *node) { h.beginStop(n, true) }

// beginStop calls Close or Leave in the background. Leave may fail, and the node must then keep its files.
func (h *handovers) beginStop(n *node, leave bool) {
	synctest.Wait() // so that mustStay is current
	cache := n.takeCache()
	if cache == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stopping[n] = cache
	leave = leave && !h.mustStay[n]
	h.background.Go(func() {
		var err error
		if leave {
			err = cache.Leave(context.Background())
		} else {
			err = cache.Close()
		}
		h.checkDisks()
		h.mu.Lock()
		defer h.mu.Unlock()
		if h.stopping[n] == cache { // otherwise it has crashed
			delete(h.stopping, n)
			h.hasLeft[n] = leave && err == nil
		}
	})
}

// crash kills a node's process, even if that is stopping. Unlike with [node.crash], the process completes no write to
// its disk, because the next one gets a copy of the directory.
func (h *handovers) crash(n *node) {
	synctest.Wait()
	running := n.takeCache()
	h.mu.Lock()
	defer h.mu.Unlock()
	if running == nil && h.stopping[n] == nil {
		return
	}
	delete(h.stopping, n)
	files := os.DirFS(n.dataDir())
	n.numCopies++
	if err := os.CopyFS(n.dataDir(), files); err != nil {
		panic(err)
	}
	h.network.Kill(n.addr.String())
	if running != nil {
		h.background.Go(func() { _ = running.Close() }) // without a network, this is not graceful
	}
}

func openSessions(c *imdgo.Cache) (*imdgo.PartitionedMap[string, call.Value], error) {
	return imdgo.OpenPartitionedMap[string, call.Value](c, "sessions", imdgo.Authoritative())
}

// fill writes the first entries, and waits until the partitions have all their replicas.
func (h *handovers) fill() error {
	if err := h.awaitAllReady(); err != nil {
		return err
	}
	for key := range initialEntries {
		if err := h.set(context.Background(), h.seeds[0], key); err != nil {
			return err
		}
	}
	return h.awaitAllReady()
}

// write sets new keys on all nodes until ctx is done.
func (h *handovers) write(ctx context.Context) {
	var calls sync.WaitGroup
	defer calls.Wait()
	for key := initialEntries; ctx.Err() == nil; key++ {
		calls.Go(func() { _ = h.set(ctx, h.nodes[key%len(h.nodes)], key) }) // only acknowledged writes matter
		time.Sleep(h.pace / 50)
	}
}

// set writes a key on a node, and records it if the write is acknowledged.
func (h *handovers) set(ctx context.Context, n *node, key int) error {
	cache := n.process()
	if cache == nil {
		return imdgo.ErrClosed
	}
	m, err := openSessions(cache)
	if err != nil {
		return err
	}
	err = m.Set(ctx, fmt.Sprint(key), call.Value{})
	h.mu.Lock()
	defer h.mu.Unlock()
	hasCrashed := n.cache != cache && h.stopping[n] != cache
	if err == nil && !hasCrashed {
		h.acknowledged = append(h.acknowledged, fmt.Sprint(key))
	}
	return err
}

// awaitAllReady waits until all running nodes are ready.
func (s *service) awaitAllReady() error {
	for _, n := range s.nodes {
		if n.process() == nil {
			continue
		}
		if reason := n.awaitReady(maxRecovery); reason != "" {
			return fmt.Errorf("%s is not ready: %s", n.name, reason)
		}
	}
	return nil
}

// restartAndCount restarts the nodes that have not left, and reports a violation if an acknowledged key is missing.
func (h *handovers) restartAndCount() error {
	h.background.Wait()
	remaining := slices.DeleteFunc(slices.Clone(h.nodes), func(n *node) bool { return n.number == 0 || h.hasLeft[n] })
	h.logf("the nodes that have not left restart: %s", namesOf(remaining))
	for _, n := range remaining {
		h.start(n)
	}
	if err := h.awaitAllReady(); err != nil {
		return err
	}
	m, err := openSessions(remaining[0].process())
	if err != nil {
		return err
	}
	lost := 0
	for _, key := range h.acknowledged {
		_, err := m.GetEntry(context.Background(), key, imdgo.Linearizable)
		if errors.Is(err, imdgo.ErrNotFound) {
			lost++
		} else if err != nil {
			return err
		}
	}
	if lost > 0 {
		h.fail("lost write in %s: %d of %d acknowledged entries are missing", h.title(), lost, len(h.acknowledged))
	}
	return nil
}
