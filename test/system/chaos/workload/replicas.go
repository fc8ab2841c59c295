package workload

import (
	"cmp"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// replicas checks that all nodes hold the same state at the same index, and that no node exceeds its memory
// budget. It writes more than fits, so that entries are evicted.
type replicas struct{}

const (
	replicaKeys = 400 // number of keys that are written
	// maxPadding is the maximum size of a value. All keys together exceed a budget of 4 MiB.
	maxPadding      = 24 << 10
	inspectInterval = 200 * time.Millisecond
	// maxConvergence is how long idle nodes may take to converge.
	maxConvergence = 30 * time.Second
	// maxOverBudgetTime is how long a node in a real process may exceed its memory budget. On a slow
	// machine, a snapshot arrives before the old entries are released, so the node may use twice its budget.
	maxOverBudgetTime = 2 * time.Second
)

func (w *replicas) Clients() []func(*Client) {
	return []func(*Client){w.fill, w.read, w.inspect}
}

func (w *replicas) fill(c *Client) {
	for c.Next() {
		req := call.Call{
			Kind:  call.Set,
			Map:   call.Evictable,
			Keys:  []string{fmt.Sprint(c.IntN(replicaKeys))},
			Value: 1,
			Size:  c.IntN(maxPadding),
		}
		if c.IntN(4) == 0 {
			req.TTL = time.Duration(c.Int64N(int64(3 * time.Second)))
		}
		c.DoOnAny(req)
	}
}

func (w *replicas) read(c *Client) {
	for c.Next() {
		if c.IntN(20) == 0 {
			c.DoOnAny(call.Call{Kind: call.Snapshot, Map: call.Evictable, Delay: time.Millisecond})
		}
		c.DoOnAny(call.Call{Kind: call.Read, Map: call.Evictable, Keys: []string{fmt.Sprint(c.IntN(replicaKeys))}})
	}
}

func (w *replicas) inspect(c *Client) {
	for c.Next() {
		for _, node := range c.recorder.run.Cluster.Names() {
			c.Do(node, call.Call{Kind: call.Inspect})
		}
		time.Sleep(inspectInterval) // hashing the whole state is slow
	}
}

// Finish waits until all nodes reach the same index.
func (w *replicas) Finish(c *Client) {
	for start := time.Now(); time.Since(start) < maxConvergence; time.Sleep(20 * time.Millisecond) {
		var statuses []*Event
		for _, node := range c.recorder.run.Cluster.Names() {
			statuses = append(statuses, c.Do(node, call.Call{Kind: call.Inspect}))
		}
		if sameIndex(statuses) {
			return
		}
	}
}

// convergence compares the replicas after the other workloads have finished.
type convergence struct{ replicas }

// Convergence returns a workload without clients that compares the replicas at the end of a run.
func Convergence() Workload { return &convergence{} }

// Clients implements [Workload].
func (*convergence) Clients() []func(*Client) { return nil }

// Check implements [Workload].
func (w *convergence) Check(run *Run, calls []*Event) *Violation {
	return cmp.Or(w.replicas.Check(run, calls), checkLosses(run, calls))
}

func sameIndex(statuses []*Event) bool {
	for _, e := range statuses {
		if e == nil || e.Result.Node.Index == 0 || e.Result.Node.Index != statuses[0].Result.Node.Index {
			return false
		}
	}
	return true
}

// Check implements [Workload].
func (w *replicas) Check(run *Run, calls []*Event) *Violation {
	byIndex := map[uint64]*Event{}
	last := map[string]*Event{}
	overBudgetSince := map[process]*Event{}
	for _, e := range calls {
		n := e.Result.Node
		if e.Call.Kind != call.Inspect || e.Result.Outcome != call.Done {
			continue
		}
		hasState := n.Index != 0
		if other := byIndex[n.Index]; hasState && other != nil && other.Result.Node.Hash != n.Hash {
			return violation(fmt.Sprintf("the states differ at index %d", n.Index), other, e)
		}
		if n.Used <= n.Budget {
			delete(overBudgetSince, e.process())
		} else if overBudgetSince[e.process()] == nil {
			overBudgetSince[e.process()] = e
		}
		start := overBudgetSince[e.process()]
		// Excuse: a real node may use twice its budget for maxOverBudgetTime; see docs/memory.md#snapshots. Harness:
		// simulations do not need that time.
		isExcused := start == nil || (!run.InProcess && n.Used <= 2*n.Budget && e.To-start.From <= maxOverBudgetTime)
		if !isExcused {
			return violation(fmt.Sprintf("a node uses %d bytes of a budget of %d", n.Used, n.Budget), e)
		}
		byIndex[n.Index] = e
		last[e.Node] = e
	}
	var statuses []*Event
	for _, e := range last {
		statuses = append(statuses, e)
	}
	if !sameIndex(statuses) {
		return violation(fmt.Sprintf("the nodes differ %v after the last fault and the last write", maxConvergence),
			statuses...)
	}
	return nil
}
