// Package workload provides clients that use a cluster during fault injection, and checkers that verify
// their calls afterwards.
//
// # Adding a workload
//
// Implement [Workload] in a new file, and add the type to [All]. Its clients make calls with [Client.Do],
// which records them. Its checker receives these calls in start order, and must accept everything that
// docs/guarantees.md allows, however slow the machine is, and no more. Give each exception a comment that
// starts with "Excuse:", and names the limit that permits it. Then plant a bug that only this checker can find; see the
// documentation of the chaos command.
package workload

import (
	"context"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// Workload is a set of clients with a checker.
type Workload interface {
	// Clients returns the clients. Each runs in its own goroutine until [Client.Next] returns false.
	Clients() []func(*Client)
	// Finish runs after the last fault, once all nodes are ready.
	Finish(*Client)
	// Check runs after the cluster has stopped. It returns nil if the calls satisfy all guarantees.
	Check(run *Run, calls []*Event) *Violation
}

// All maps the name of each workload to its constructor.
var All = map[string]func() Workload{
	"streams":       func() Workload { return &streams{} },
	"registers":     func() Workload { return &registers{} },
	"locks":         func() Workload { return &locks{} },
	"counters":      func() Workload { return &counters{} },
	"loads":         func() Workload { return &loads{} },
	"invalidations": func() Workload { return &invalidations{} },
	"tags":          func() Workload { return &invalidations{tagged: true} },
	"replicas":      func() Workload { return &replicas{} },
	"partitions":    func() Workload { return &partitions{} },
	"watches":       func() Workload { return &watches{} },
	"updates":       func() Workload { return &updates{} },
	"idle":          func() Workload { return &idle{} },
	Restarts:        func() Workload { return &restarts{} },
	Freshness:       func() Workload { return &freshness{} },
}

// Freshness names the workload that checks the guarantee against stale values.
const Freshness = "freshness"

// Committer is a workload that checks what happens if a process dies between a commit and its invalidation.
type Committer interface {
	// CommitBeforeKill changes a row of the database on behalf of a node, which is about to be killed.
	CommitBeforeKill(c *Client, node string)
}

// Commits reports whether the named workload is a [Committer].
func Commits(name string) bool {
	_, ok := All[name]().(Committer)
	return ok
}

// Restarts names the workload that checks the loss of all entries.
const Restarts = "restarts"

// Cluster makes the calls of clients.
type Cluster interface {
	Names() []string
	// Do makes a call on a node. It returns false if the node is not running.
	Do(node string, req *call.Call) (call.Result, bool)
}

// Event is a call and its result.
type Event struct {
	Call   call.Call
	Result call.Result
	Client int
	Node   string
	// StartSeq and EndSeq order the call's start and end among those of all calls in the run.
	StartSeq, EndSeq int64
	// From and To are the call's start and end times, relative to the start of the run.
	From, To time.Duration
}

// lostSince reports whether the cluster lost all entries between an earlier call and e.
func (e *Event) lostSince(run *Run, earlier *Event) bool {
	return slices.ContainsFunc(run.DataLosses, func(a DataLoss) bool {
		return earlier.To < a.From.Sub(run.Start) && e.From > a.To.Sub(run.Start)
	})
}

// process identifies the process on which the call was made.
func (e *Event) process() process { return process{e.Node, e.Result.Process} }

// process identifies one run of a node. number is [call.Result.Process].
type process struct {
	node   string
	number int
}

func (e *Event) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%9.6f–%9.6f s  client %d on %s#%d: %s %s", e.From.Seconds(), e.To.Seconds(), e.Client, e.Node,
		e.Result.Process, e.Call.Kind, strings.Join(e.Call.Keys, ","))
	if e.Call.Value != 0 {
		fmt.Fprintf(&b, " = %d", e.Call.Value)
	}
	if e.Call.OldVersion != 0 {
		fmt.Fprintf(&b, " if %d", e.Call.OldVersion)
	}
	if e.Call.Kind == call.Load || e.Call.Kind == call.LoadMany {
		fmt.Fprintf(&b, " in %s, query of %v, timeout %v", e.Call.Map, e.Call.Delay, e.Call.Timeout)
	}
	if e.Call.NoDeadline {
		b.WriteString(" but no deadline")
	}
	if (isInvalidation(e) || isClientRemoval(e)) && e.Call.Map != "" {
		fmt.Fprintf(&b, " in %s", e.Call.Map)
	}
	if e.Call.ClientMode {
		b.WriteString(" in client mode")
	}
	if e.Call.Scope != nil {
		b.WriteString(" in a scope")
	}
	if e.Call.Canceled {
		b.WriteString(" canceled")
	}
	if e.Result.Release != (call.Release{}) && call.CachesRows(e.Call.Map) {
		fmt.Fprintf(&b, " by release %+v", e.Result.Release)
	}
	if e.Call.TTL != 0 {
		fmt.Fprintf(&b, " for %v", e.Call.TTL)
	}
	switch g := e.Call.Consistency; {
	case g.Linearizable:
		b.WriteString(" linearizable")
	case g.Bounded:
		fmt.Fprintf(&b, " at most %v old", g.Staleness)
	}
	fmt.Fprintf(&b, " → %s", [...]string{"done", "absent", "rejected", "unknown"}[e.Result.Outcome])
	switch {
	case e.Result.Error != "":
		fmt.Fprintf(&b, ": %s", e.Result.Error)
	case e.Call.ClientMode:
	case e.Call.Kind == call.AroundCommit:
		fmt.Fprintf(&b, ", aborts: %v", e.Call.Abort)
	case e.Call.Kind == call.Probe || e.Call.Kind == call.Commit:
		fmt.Fprintf(&b, " in cluster %s, %+v", e.cluster(), e.Result.Member)
	case e.Call.Kind == call.Gaps:
		fmt.Fprintf(&b, " %d", e.Result.Value)
	case e.Call.Kind == call.Watch:
		fmt.Fprintf(&b, " %d batches, mirror %v", len(e.Result.Batches), e.Result.Values)
	case e.Call.Kind == call.Update || e.Call.Kind == call.Increment:
		fmt.Fprintf(&b, " %d %v in %s, aborts: %v", e.Result.Value, e.Result.UpdateIDs, e.Call.Map, e.Call.Abort)
	case isInvalidation(e) || e.Call.Kind == call.Pending:
		fmt.Fprintf(&b, ", %d pending", e.Result.Pending)
	case e.Call.Kind == call.Snapshot || e.Call.Kind == call.LoadMany || e.Call.Kind == call.GetMany:
		fmt.Fprintf(&b, " %v", e.Result.Values)
	case e.Call.Kind == call.Read || e.Call.Kind == call.Load || e.Call.Kind == call.Get:
		fmt.Fprintf(&b, " %d, version %d", e.Result.Value, e.Result.Version)
	case e.Call.Kind >= call.SetIfAbsent:
		fmt.Fprintf(&b, " %v, version %d", e.Result.Stored, e.Result.Version)
	}
	return b.String()
}

// Violation describes a violated guarantee.
type Violation struct {
	Text          string
	Calls         []string // the calls that show it
	Visualization []byte   // HTML, or nil
}

func violation(text string, calls ...*Event) *Violation {
	v := &Violation{Text: text}
	calls = slices.DeleteFunc(calls, func(e *Event) bool { return e == nil })
	slices.SortFunc(calls, func(a, b *Event) int { return int(a.StartSeq - b.StartSeq) })
	for _, e := range calls {
		v.Calls = append(v.Calls, e.String())
	}
	return v
}

// Run holds the state that the workloads of one run share.
type Run struct {
	Cluster Cluster
	// Address returns the address of a node. Only [Convergence] needs it.
	Address func(node string) string
	// Pace is the mean pause between two calls of a client.
	Pace time.Duration
	// InProcess means that the nodes run in this process, in fake time.
	InProcess bool
	// RoundTrip is how long a simulated node without a fault may take to have another one store a log entry.
	RoundTrip time.Duration
	// DataLosses lists the periods in which the cluster lost all entries.
	DataLosses []DataLoss
	// Outages lists the periods in which nodes are known to have had no leader.
	Outages []Outage
	// Faults records the faults.
	Faults *FaultLog
	// HadStaleDNS reports whether DNS was stale between two times of the run. It is nil if the run has no DNS.
	HadStaleDNS func(from, to time.Duration) bool
	// HadNoSeed reports whether none of a node's seeds was running at a time of the run. It may be nil.
	HadNoSeed func(node string, at time.Duration) bool
	// Seed seeds the clients' random choices.
	Seed uint64
	// Start is when the run started.
	Start time.Time

	// Unchecked counts the keys of the registers workload whose linearizability check timed out.
	Unchecked int
	// Judged counts the reads that the guarantee against stale values or a limit on loads was applied to, and those
	// that one of its conditions excused. It shows that those checks are not vacuous.
	Judged map[string]int

	committers   []*Client    // a client of each workload that is a Committer
	seq          atomic.Int64 // the last Event.StartSeq or Event.EndSeq assigned
	lastClientID atomic.Int64
	calls        atomic.Int64

	mu    sync.Mutex // guards trace
	trace []uint64
}

// DataLoss is a period in which all nodes were killed and lost their state.
type DataLoss struct{ From, To time.Time }

// Outage is a period in which some nodes could reach no other node.
type Outage struct {
	Nodes    []string
	From, To time.Time
}

// CommitBeforeKill makes each [Committer] commit on a node, which the caller must kill next. It is not safe for
// concurrent use.
func (r *Run) CommitBeforeKill(node string) {
	for _, c := range r.committers {
		c.recorder.Workload.(Committer).CommitBeforeKill(c, node)
	}
}

func (r *Run) count(verdict string) {
	if r.Judged == nil {
		r.Judged = map[string]int{}
	}
	r.Judged[verdict]++
}

// Calls returns the number of calls so far.
func (r *Run) Calls() int64 { return r.calls.Load() }

// Trace returns a digest of the calls that ended in each second of the run. Comparing the traces of two runs
// with the same seed shows when they diverged.
func (r *Run) Trace() []uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.trace
}

func (r *Run) addToTrace(e *Event) {
	h := fnv.New64a()
	fmt.Fprint(h, e.Client, e.Node, e.Call.Kind, e.Call.Keys, e.Call.Value, e.Result.Outcome, e.Result.Value,
		e.From, e.To)
	r.mu.Lock()
	defer r.mu.Unlock()
	for second := int(e.To / time.Second); len(r.trace) <= second; {
		r.trace = append(r.trace, 0)
	}
	r.trace[e.To/time.Second] += h.Sum64()
}

// Recorder runs a workload and records its calls.
type Recorder struct {
	Workload
	run *Run

	mu     sync.Mutex // guards events
	events []*Event
}

// Add adds a workload to a run.
func (r *Run) Add(w Workload) *Recorder {
	recorder := &Recorder{Workload: w, run: r}
	if _, ok := w.(Committer); ok {
		r.committers = append(r.committers, recorder.client(context.Background()))
	}
	return recorder
}

// RunClients runs all clients until ctx is done.
func (w *Recorder) RunClients(ctx context.Context) {
	var all sync.WaitGroup
	for _, f := range w.Clients() {
		c := w.client(ctx)
		all.Go(func() { f(c) })
	}
	all.Wait()
}

// RunFinish makes the workload's final calls.
func (w *Recorder) RunFinish(ctx context.Context) { w.Finish(w.client(ctx)) }

// Verify checks all calls.
func (w *Recorder) Verify() *Violation {
	slices.SortFunc(w.events, func(a, b *Event) int { return int(a.StartSeq - b.StartSeq) })
	return w.Check(w.run, w.events)
}

func (w *Recorder) client(ctx context.Context) *Client {
	id := w.run.lastClientID.Add(1)
	return &Client{ctx: ctx, recorder: w, id: int(id), Rand: rand.New(rand.NewPCG(w.run.Seed, uint64(id)))}
}

// Client makes sequential calls.
type Client struct {
	*rand.Rand
	ctx      context.Context
	recorder *Recorder
	id       int
}

// Next pauses, and reports whether the client should continue.
func (c *Client) Next() bool {
	if pace := c.recorder.run.Pace; pace > 0 {
		time.Sleep(time.Duration(c.ExpFloat64() * float64(pace)))
	}
	return c.ctx.Err() == nil
}

// pause waits for d, and reports whether the client should continue.
func (c *Client) pause(d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-c.ctx.Done():
	}
	return c.ctx.Err() == nil
}

// upTo returns a random duration below d.
func (c *Client) upTo(d time.Duration) time.Duration { return time.Duration(c.Int64N(int64(d))) }

// AnyNode returns the name of a random node.
func (c *Client) AnyNode() string {
	names := c.recorder.run.Cluster.Names()
	return names[c.IntN(len(names))]
}

// onAll calls f concurrently for each node, and waits.
func (c *Client) onAll(f func(node string)) {
	var all sync.WaitGroup
	for _, node := range c.recorder.run.Cluster.Names() {
		all.Go(func() { f(node) })
	}
	all.Wait()
}

// CacheTimeout is the default of WithTimeout, which all nodes use.
const CacheTimeout = call.CacheTimeout

// finalTimeout is the timeout of the final calls, which run once all nodes are ready, and must succeed. No other call
// uses it, so checkers recognize those calls by it.
const finalTimeout = CacheTimeout

// timeouts lists the timeouts from which [Client.Do] picks at random if a call has none. Short timeouts produce
// more calls with an unknown outcome.
var timeouts = []time.Duration{20 * time.Millisecond, 200 * time.Millisecond, 2 * time.Second, 5 * time.Second}

// Do makes a call on a node and records it; see also forInvalidationMap. It returns nil if the node is not running.
func (c *Client) Do(node string, req call.Call) *Event {
	run := c.recorder.run
	if call.IsInvalidationMap(req.Map) {
		req = forInvalidationMap(req)
	}
	if req.Timeout == 0 {
		req.Timeout = timeouts[c.IntN(len(timeouts))]
		if !run.InProcess { // waiting in real time slows the run down without finding bugs
			req.Timeout /= 5
		}
	}
	e := &Event{Call: req, Client: c.id, Node: node, From: time.Since(run.Start), StartSeq: run.seq.Add(1)}
	var running bool
	e.Result, running = run.Cluster.Do(node, &e.Call)
	if !running || e.Result.Skipped {
		return nil
	}
	e.EndSeq = run.seq.Add(1)
	e.To = time.Since(run.Start)
	run.calls.Add(1)
	run.addToTrace(e)
	c.recorder.mu.Lock()
	defer c.recorder.mu.Unlock()
	c.recorder.events = append(c.recorder.events, e)
	return e
}

// DoOnAny makes a call on a random running node.
func (c *Client) DoOnAny(req call.Call) *Event {
	for c.ctx.Err() == nil {
		if e := c.Do(c.AnyNode(), req); e != nil {
			return e
		}
		time.Sleep(time.Millisecond)
	}
	return nil
}

// maybeReadBack occasionally makes a linearizable read, on a random node, of a key that this client has
// just written. This detects a deposed leader that has not stepped down, which returns a stale value only
// if it is read soon after a write through the new leader.
func (c *Client) maybeReadBack(name, key string) {
	if c.IntN(4) == 0 {
		c.Do(c.AnyNode(), call.Call{
			Kind:         call.Read,
			Map:          name,
			Keys:         []string{key},
			Linearizable: true,
		})
	}
}
