package registry_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/kv/registry"
	"github.com/inelpandzic/imdgo/internal/telemetry/logqueue"
)

var (
	replicated  = fsm.MapID{Name: "replicated"}
	partitioned = fsm.MapID{Name: "partitioned", Type: command.PartitionedFlag}
)

func ttl(n uint64) command.Option { return command.Option{Field: command.FieldTTL, Value: n} }
func maxEntries(n uint64) command.Option {
	return command.Option{Field: command.FieldEntries, Value: n}
}

func options(o ...command.Option) []command.Option { return o }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A group stands in for a Raft group: it applies each operation immediately, to one state machine that all
// processes share.
type group struct {
	t     *testing.T
	state *fsm.Machine

	mu      sync.Mutex // guards the fields below
	index   uint64
	result  command.Result
	applied []command.Kind // since the last call of wantApplied
	err     error          // fails all operations
	dataID  uint64
	leader  string // a member
}

func newGroup(t *testing.T) *group {
	g := &group{t: t, dataID: 1}
	g.state = fsm.New(func(_, _ uint64, results []command.Result, _ int64) { g.result = results[0] })
	return g
}

func (g *group) Do(_ context.Context, _ int, encode forward.Encode) (forward.Outcome, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.err != nil {
		return forward.Outcome{}, g.err
	}
	g.index++
	batch := command.Batch{Origin: 1, FirstPending: g.index, First: g.index, Count: 1, Ops: encode(nil, 1000)}
	entry := command.AppendBatch(command.AppendLogEntry(nil, int64(g.index), 0, nil, 1), &batch)
	if err := g.state.Apply(g.index, entry); err != nil {
		g.t.Error(err)
	}
	var op command.Op
	ops := command.ReadOps(batch.Ops)
	ops.Next(&op)
	g.applied = append(g.applied, op.Kind)
	return forward.Outcome{Result: g.result}, nil
}

func (g *group) DataID() uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.dataID
}

// update calls f with the mutex held.
func (g *group) update(f func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	f()
}

func (g *group) isLedBy(member string) (leads bool) {
	g.update(func() { leads = g.leader == member })
	return leads
}

func (g *group) hasMap(id fsm.MapID) bool {
	table := g.state.Find(id.Name)
	return table != nil && table.Is(id.Type)
}

// setUp applies an operation that wantApplied does not see.
func (g *group) setUp(encode forward.Encode) {
	_, _ = g.Do(context.Background(), 0, encode)
	g.update(func() { g.applied = g.applied[:len(g.applied)-1] })
}

func (g *group) createMap(id fsm.MapID) {
	g.setUp(func(dst []byte, timeout uint64) []byte {
		return command.AppendDeclare(dst, timeout, command.Target{Name: id.Name, Type: id.Type}, nil)
	})
}

// wantApplied checks the operations since its last call.
func (g *group) wantApplied(want ...command.Kind) {
	g.t.Helper()
	g.mu.Lock()
	defer g.mu.Unlock()
	if !slices.Equal(g.applied, want) {
		g.t.Fatalf("the group has applied operations of the kinds %v, want %v", g.applied, want)
	}
	g.applied = nil
}

// wantOptions checks the options of a map.
func (g *group) wantOptions(id fsm.MapID, want ...command.Option) {
	g.t.Helper()
	got := g.state.Registry.Registration(id).Declared
	if got != (command.OptionSet{}).With(want...) {
		g.t.Fatalf("the options are %v, want %v", got.List(), want)
	}
}

// A cluster is a metadata group, its members, and two partitions.
type cluster struct {
	*group
	partitions []*group

	// The group's mutex guards the fields below.
	members   map[string]bool
	processes uint64 // the number started so far
	outage    uint64
}

// run calls test in virtual time, with a new cluster whose leader is the member "a".
func run(t *testing.T, test func(*testing.T, *cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{group: newGroup(t), partitions: []*group{newGroup(t), newGroup(t)}, members: map[string]bool{}}
		c.leader = "a"
		test(t, c)
	})
}

// advance lets the reconcilers run for d.
func advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// createPartitionedMap creates the map in the metadata group and in all partitions.
func (c *cluster) createPartitionedMap() {
	c.createMap(partitioned)
	for _, p := range c.partitions {
		p.createMap(inPartition)
	}
}

// inPartition identifies the partitioned map in a partition.
var inPartition = fsm.MapID{Name: partitioned.Name, Type: partitioned.Type.EntryType()}

func (c *cluster) remove(member string) { c.update(func() { delete(c.members, member) }) }

// wantRegistrants checks the processes that have a map open. Each is written as its member and its number.
func (c *cluster) wantRegistrants(id fsm.MapID, want ...string) {
	c.t.Helper()
	var got []string
	for _, p := range c.state.Registry.Registration(id).Registrants {
		got = append(got, fmt.Sprint(p.Member, p.Origin))
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		c.t.Fatalf("the registered processes are %q, want %q", got, want)
	}
}

// A process is a Client and its [registry.Node] and [registry.Replicas].
type process struct {
	*registry.Client
	cluster *cluster
	id      command.Process // guarded by cluster.mu
	log     strings.Builder
	exit    context.CancelFunc // stops the reconciler
}

// join adds a member, and returns a process of it whose reconciler does not run. Processes are numbered from 1.
func (c *cluster) join(member string) *process {
	p := &process{cluster: c}
	c.update(func() {
		c.processes++
		c.members[member] = true
		p.id = command.Process{Member: member, Origin: c.processes}
	})
	log := hclog.New(&hclog.LoggerOptions{Output: &p.log})
	p.Client = registry.NewClient(p, p, c.state.Registry, log, new(logqueue.Limiter))
	return p
}

// start is like join, but runs the reconciler.
func (c *cluster) start(member string) *process {
	p := c.join(member)
	var ctx context.Context
	ctx, p.exit = context.WithCancel(c.t.Context())
	go p.Run(ctx)
	return p
}

func (p *process) Do(ctx context.Context, size int, encode forward.Encode) (forward.Outcome, error) {
	return p.cluster.Do(ctx, size, encode)
}

func (p *process) Cluster() uint64 { return p.cluster.DataID() }
func (p *process) IsLeader() bool  { return p.cluster.isLedBy(p.Process().Member) }
func (p *process) Readable() error { return nil }

func (p *process) TypeOf(name string) (command.MapType, bool) {
	if table := p.cluster.state.Find(name); table != nil {
		return table.Kind()
	}
	return 0, false
}

// HasEntries reports false, like a node that holds no partition.
func (p *process) HasEntries(string) bool { return false }

func (p *process) CheckedIn() (processes []command.Process) {
	for _, in := range p.cluster.state.Coverage().CheckIns {
		processes = append(processes, in.Process)
	}
	return processes
}

func (p *process) Process() (id command.Process) {
	p.cluster.update(func() { id = p.id })
	return id
}

func (p *process) Outage() (outage uint64) {
	p.cluster.update(func() { outage = p.cluster.outage })
	return outage
}

func (p *process) Departed() func(command.Process) bool {
	var members map[string]bool
	p.cluster.update(func() { members = maps.Clone(p.cluster.members) })
	return func(other command.Process) bool { return !members[other.Member] }
}

func (p *process) Partitions() (all []registry.Partition) {
	for _, g := range p.cluster.partitions {
		all = append(all, partition{g, p.Process().Member})
	}
	return all
}

// A partition is a group as one member sees it.
type partition struct {
	*group
	member string
}

func (p partition) IsLeader() bool { return p.isLedBy(p.member) }

func (p partition) Options(id fsm.MapID) (command.OptionSet, bool) {
	return p.state.Registry.Registration(id).Declared, p.hasMap(id)
}
