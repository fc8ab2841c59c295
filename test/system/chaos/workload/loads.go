package workload

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// loads checks that a value that was loaded before a removal or write is not stored after it. One client
// removes or sets entries, while others load them, singly or in batches. One of the maps refreshes
// its values. Each value is the time at which it was read from the database; see [call.DatabaseVersion].
//
// After the last fault of a simulated run, the workload also checks that a load of the usual duration runs only once
// in the whole cluster, even while many other keys are deleted, that a load that hangs delays other nodes only for a
// while, and that a full cache still protects the database. That is not checked during faults or on a busy machine,
// where each node may run its own load.
type loads struct{}

const (
	loadMap = "loads"
	// onceMap holds onceKey, which all nodes miss at the same time.
	onceMap, onceKey = "once", "0"
	// hungMap holds hungKey, whose first load hangs.
	hungMap, hungKey = "hung", "0"
	// practiceKey starts the keys that show a node how long the loads of a map usually take.
	practiceKey = "practice "
	// minPatience is how long a node waits for another's load if its own take at most a quarter of that.
	minPatience = 250 * time.Millisecond
	// maxHealthyLatency is the write latency up to which the cluster is considered healthy enough to
	// respond to all lease requests in time.
	maxHealthyLatency = 100 * time.Millisecond
	// otherKeys is the number of keys that are deleted during a slow load. deleteBatch of them fit in the
	// smallest memory budget.
	otherKeys, deleteBatch = 20_000, 2_000
)

var (
	loadMaps = []string{loadMap, call.Refreshed}
	loadKeys = []string{"0", "1"}
)

// Clients implements [Workload].
func (w *loads) Clients() []func(*Client) {
	prime := func(c *Client) { c.keepPriming(withPrefix(c.maybePartitioned(""), loadMaps)) }
	return []func(*Client){w.change, w.load, w.load, w.load, w.read, prime}
}

// anyKey returns a call with a random key of a random map.
func (w *loads) anyKey(c *Client, kind call.Kind) call.Call {
	name := loadMaps[c.IntN(len(loadMaps))]
	return call.Call{Kind: kind, Map: c.maybePartitioned(name), Keys: []string{loadKeys[c.IntN(len(loadKeys))]}}
}

func (w *loads) change(c *Client) {
	for c.Next() {
		req := w.anyKey(c, []call.Kind{call.Delete, call.Delete, call.Set}[c.IntN(3)])
		req.Value = call.DatabaseVersion()
		c.DoOnAny(req)
	}
}

func (w *loads) load(c *Client) {
	for c.Next() {
		req := w.anyKey(c, call.Load)
		req.Delay = c.queryTime()
		if c.IntN(4) == 0 {
			req.Kind = call.LoadMany
			req.Keys = loadKeys
		}
		c.DoOnAny(req)
	}
}

func (w *loads) read(c *Client) {
	for c.Next() {
		req := w.anyKey(c, call.Read)
		req.Linearizable = true
		c.DoOnAny(req)
	}
}

// Finish implements [Workload].
func (w *loads) Finish(c *Client) {
	for _, name := range loadMaps {
		for _, key := range loadKeys {
			c.DoOnAny(call.Call{Kind: call.Read, Map: c.maybePartitioned(name), Keys: []string{key},
				Consistency: linearizable, Timeout: finalTimeout})
		}
	}
	// Excuse: real runs skip the checks of one load, of patience and of a full cache. Harness: on a busy machine, each
	// node may run its own load.
	if c.recorder.run.InProcess {
		w.missEverywhere(c)
		missBehindHungLoad(c)
		if c.IntN(2) == 0 {
			loadIntoFullCache(c)
		}
	}
}

// missEverywhere makes all nodes miss the same key, in some runs after each has loaded another. Some loads take so long
// that their node must renew its lease. Test writes before and after the loads show whether the cluster is healthy.
func (w *loads) missEverywhere(c *Client) {
	names := c.recorder.run.Cluster.Names()
	name := c.maybePartitioned(onceMap)
	probes := 0
	probe := func() {
		for _, node := range names {
			c.Do(node, call.Call{Kind: call.Inspect, Map: name})
			c.Do(node, call.Call{Kind: call.Gaps, Map: name})
			probes++ // a new entry of the same size fails in a full cache, where each node loads for itself
			c.Do(node, call.Call{Kind: call.Set, Map: name, Keys: []string{fmt.Sprint("probe ", probes)},
				Value: call.DatabaseVersion(), Timeout: finalTimeout})
		}
	}
	slow := []time.Duration{0, 30 * time.Millisecond, 200 * time.Millisecond, 1200 * time.Millisecond}[c.IntN(4)]
	load := call.Call{Kind: call.Load, Map: name, Keys: []string{onceKey}, Delay: slow, Timeout: finalTimeout}
	if c.IntN(2) == 0 {
		c.onAll(func(node string) { practice(c, node, load) })
	}
	probe()
	var all sync.WaitGroup
	for _, node := range slices.Concat(names, names) {
		req := load
		if c.IntN(2) == 0 {
			req.Kind = call.LoadMany
		}
		all.Go(func() { c.Do(node, req) })
		time.Sleep(c.upTo(2 * time.Millisecond))
	}
	if slow > time.Second {
		deleteOthers(c, name)
	}
	all.Wait()
	c.DoOnAny(load)         // a hit, unless the value was discarded
	time.Sleep(time.Second) // until the nodes have learned of any moved partition or gap
	probe()
}

// practice makes a load for a key that only the given node uses.
func practice(c *Client, node string, load call.Call) {
	load.Keys = []string{practiceKey + node}
	c.Do(node, load)
}

func isPractice(e *Event) bool { return isLoad(e) && strings.HasPrefix(e.Call.Keys[0], practiceKey) }

// deleteOthers deletes many keys other than the one being loaded. If the cache tracked deletions by hash,
// one of them would collide with that key and discard its load.
func deleteOthers(c *Client, name string) {
	for first := 1; first <= otherKeys; first += deleteBatch {
		keys := make([]string, deleteBatch)
		for i := range keys {
			keys[i] = strconv.Itoa(first + i)
		}
		c.DoOnAny(call.Call{Kind: call.Delete, Map: name, Keys: keys, Timeout: finalTimeout})
	}
}

// missBehindHungLoad makes a node miss a key whose load hangs on another node, in some runs after a practice load.
func missBehindHungLoad(c *Client) {
	run := c.recorder.run
	names := run.Cluster.Names()
	if len(names) < 2 {
		return
	}
	first := int(run.Seed % uint64(len(names)))
	second := names[(first+1)%len(names)]
	load := call.Call{Kind: call.Load, Map: c.maybePartitioned(hungMap), Keys: []string{hungKey}, Delay: maxQueryTime,
		Timeout: finalTimeout}
	if c.IntN(2) == 0 {
		practice(c, second, load)
	}
	hung := load
	hung.Delay = time.Hour
	hung.Timeout = finalTimeout * 3 / 4 // beyond the half time of the second call
	var hanging sync.WaitGroup
	defer hanging.Wait()
	hanging.Go(func() { c.Do(names[first], hung) })
	time.Sleep(hungTimeout)
	c.Do(second, load)
}

// Check implements [Workload].
func (w *loads) Check(run *Run, calls []*Event) *Violation {
	isOnce := func(e *Event) bool { return strings.HasSuffix(e.Call.Map, onceMap) && !isPractice(e) }
	isFull := func(e *Event) bool { return strings.HasSuffix(e.Call.Map, call.Evictable) || e.Call.Map == fillerMap }
	others := slices.DeleteFunc(withoutInspections(calls), func(e *Event) bool { return isOnce(e) || isFull(e) })
	return cmp.Or(checkNoStaleLoads(others), checkOneLoad(run, only(calls, isOnce)),
		checkPatience(run, calls), checkFullCache(only(calls, isFull)))
}

// only returns the calls for which keep returns true.
func only(calls []*Event, keep func(*Event) bool) []*Event {
	return slices.DeleteFunc(slices.Clone(calls), func(e *Event) bool { return !keep(e) })
}

// The outcomes of checkOneLoad; see [Run.Judged].
const (
	judgedOneLoad  = "judged by the limit of one load per cluster"
	excusedOneLoad = "excused from the limit of one load by an unsettled cluster"
)

// checkOneLoad checks that the calls of missEverywhere ran the load function at most once, if the cluster was settled.
func checkOneLoad(run *Run, calls []*Event) *Violation {
	verdict := excusedOneLoad
	// Excuse: a key may be loaded more than once if the leader changed, its partition moved, a write failed or was
	// slow, or a node recorded a gap. Other nodes then load it too, and a crash discards loads; see
	// docs/limits.md#shared-loads and docs/limits.md#stores.
	if wasSettled(run, calls) {
		verdict = judgedOneLoad
	}
	for range only(calls, isLoad) {
		run.count(verdict)
	}
	loaded := only(calls, func(e *Event) bool { return e.Result.Loaded })
	if verdict == judgedOneLoad && len(loaded) > 1 {
		return violation(fmt.Sprintf("a missing key caused %d loads in a healthy cluster", len(loaded)), loaded...)
	}
	return nil
}

// wasSettled reports whether, during the calls of missEverywhere, the cluster was fast, kept its leader, and did not
// move the key's partition. Nor may it have recorded a gap for an earlier fault, which discards the running loads.
func wasSettled(run *Run, calls []*Event) bool {
	var leaders []*Event
	gaps := map[process]*Event{}
	for _, e := range calls {
		switch {
		case e.Call.Kind == call.Set && (e.Result.Outcome != call.Done || e.To-e.From > maxHealthyLatency):
			return false
		case e.Call.Kind == call.Gaps:
			before := gaps[e.process()]
			if before != nil && spansGap(run, before, e) {
				return false
			}
			gaps[e.process()] = e
		case e.Result.Node.IsLeader:
			leaders = append(leaders, e)
		}
	}
	if len(leaders) != 2 || leaders[0].process() != leaders[1].process() {
		return false
	}
	before := leaders[0].Result.Node.PartitionOf(onceKey)
	after := leaders[1].Result.Node.PartitionOf(onceKey)
	isUnchanged := before.Lost == after.Lost && before.Placement == after.Placement
	return !call.IsPartitioned(leaders[0].Call.Map) || isUnchanged
}

// spansGap reports whether a process counted a gap between two calls of the kind Gaps, and a fault can explain it.
func spansGap(run *Run, before, after *Event) bool {
	return after.Result.Value > before.Result.Value && run.Faults.worstEffect(period{0, after.To}) >= Restart
}

// These count the calls that checkPatience has seen wait for a load that hangs; see [Run.Judged].
const (
	JudgedHalfTime = "judged after waiting for half of their time"
	JudgedPatience = "judged after waiting for an unusually slow node"
)

// checkPatience checks that the last call of missBehindHungLoad loaded for itself in time: after half of its timeout,
// or after minPatience if its node knew how long a load takes.
func checkPatience(run *Run, calls []*Event) *Violation {
	calls = only(calls, func(e *Event) bool { return strings.HasSuffix(e.Call.Map, hungMap) })
	if len(calls) == 0 {
		return nil
	}
	wait := finalTimeout / 2
	verdict := JudgedHalfTime
	if isPractice(calls[0]) {
		wait = minPatience
		verdict = JudgedPatience
	}
	last := calls[len(calls)-1]
	took := last.To - last.From
	// Excuse: the call may take its neededTime longer, because it asks the leader, and may wait for its store; see
	// docs/limits.md#loaded-values.
	if took > wait+neededTime(last, run.RoundTrip) {
		return violation(fmt.Sprintf("GetOrLoad waited over %v for a load that hangs on another node", wait), calls...)
	}
	if took >= wait {
		run.count(verdict)
	}
	return nil
}

// checkNoStaleLoads checks that no call returns a value from before a change of its entry.
func checkNoStaleLoads(calls []*Event) *Violation {
	type viewpoint struct {
		process // the zero value stands for the whole cluster
		mapKey
	}
	changed := map[viewpoint]lowerBound{}
	required := map[*Event][]lowerBound{}
	unknownWrites := map[int64]bool{}
	var found *Violation
	chronological(calls, func(e *Event) {
		var on process
		if e.Call.Kind != call.Read { // a load reads the local replica
			on = e.process()
		}
		for _, key := range e.Call.Keys {
			required[e] = append(required[e], changed[viewpoint{on, mapKey{e.Call.Map, key}}])
		}
		if e.Call.Kind == call.Set && e.Result.Outcome == call.Unknown { // it may be applied after later changes
			unknownWrites[e.Call.Value] = true
		}
	}, func(e *Event) {
		defer delete(required, e)
		switch {
		case e.Result.Outcome != call.Done || found != nil:
		case e.Call.Kind != call.Delete && e.Call.Kind != call.Set:
			found = checkAges(e, required[e], unknownWrites)
		default:
			key := mapKey{e.Call.Map, e.Call.Keys[0]}
			changed[viewpoint{mapKey: key}] = lowerBound{e.Call.Value, e}
			changed[viewpoint{e.process(), key}] = lowerBound{e.Call.Value, e}
		}
	})
	return found
}

// checkAges checks that a read or a load returned no value that is older than the last change of its key.
// required holds that change for each key of the call.
func checkAges(e *Event, required []lowerBound, unknownWrites map[int64]bool) *Violation {
	for i, key := range e.Call.Keys {
		value := e.Result.Value
		ok := true
		if e.Call.Kind == call.LoadMany {
			value, ok = e.Result.Values[key]
		}
		if !ok {
			return violation("GetOrLoadMany omitted a key that the database holds", e)
		}
		if value >= required[i].value || unknownWrites[value] {
			continue
		}
		how := "removed"
		if required[i].cause != nil && required[i].cause.Call.Kind == call.Set {
			how = "set"
		}
		if e.Call.Kind != call.Read {
			how += " on the same node"
		}
		return violation(fmt.Sprintf("%v returned a value of the map %s that was loaded before the entry was %s",
			e.Call.Kind, e.Call.Map, how), required[i].cause, e)
	}
	return nil
}
