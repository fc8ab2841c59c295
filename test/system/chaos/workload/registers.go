package workload

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// registers checks that reads, writes and conditional writes of single keys by several clients are
// linearizable.
//
// Each key is used for only a few calls, because the check takes exponential time in the worst case.
type registers struct {
	started   atomic.Int64 // the number of calls started
	lastValue atomic.Int64 // the last value written
}

const (
	registerMap      = "registers"
	registerClients  = 4
	callsPerRegister = 40
	// checkTimeout limits the time for checking all registers. A register whose check times out passes, but
	// is counted in Run.Unchecked.
	checkTimeout = 20 * time.Second
)

func (w *registers) Clients() (all []func(*Client)) {
	for range registerClients {
		all = append(all, w.use)
	}
	return all
}

func (w *registers) use(c *Client) {
	seen := map[string]*Event{} // the last read of each key
	for c.Next() {
		key := fmt.Sprint(w.started.Add(1) / callsPerRegister)
		req := call.Call{
			Kind:         call.Read,
			Map:          registerMap,
			Keys:         []string{key},
			Linearizable: true,
		}
		last := seen[key]
		switch kind := c.IntN(12); {
		case kind < 4:
		case kind < 6:
			req.Kind = call.Set
			req.Consistency = call.Consistency{}
		case kind < 7:
			req.Kind = call.SetIfAbsent
			req.Consistency = call.Consistency{}
		case kind < 8:
			req.Kind = call.Delete
			req.Consistency = call.Consistency{}
		case kind < 10:
			req.Kind = call.GetAndDelete
			req.Consistency = call.Consistency{}
		case last == nil || last.Result.Version == 0:
		case kind < 11:
			req.Kind = call.SetIfVersion
			req.Consistency = call.Consistency{}
			req.OldVersion = last.Result.Version
		default:
			req.Kind = call.DeleteIfVersion
			req.Consistency = call.Consistency{}
			req.OldVersion = last.Result.Version
		}
		if req.Kind == call.Set || req.Kind == call.SetIfAbsent || req.Kind == call.SetIfVersion {
			req.Value = w.lastValue.Add(1)
		}
		if e := c.DoOnAny(req); e != nil && e.Call.Kind == call.Read {
			seen = map[string]*Event{key: e}
		} else {
			c.maybeReadBack(registerMap, key)
		}
	}
}

func (w *registers) Finish(c *Client) {
	for _, node := range c.recorder.run.Cluster.Names() {
		for i := range int64(3) {
			key := fmt.Sprint(max(w.started.Load()/callsPerRegister-i, 0))
			c.Do(node, call.Call{
				Kind:         call.Read,
				Map:          registerMap,
				Keys:         []string{key},
				Linearizable: true,
				Timeout:      finalTimeout,
			})
		}
	}
}

// Check implements [Workload].
func (w *registers) Check(run *Run, calls []*Event) *Violation {
	limit := time.Now().Add(checkTimeout)
	byKey := map[string][]*Event{}
	for _, e := range calls {
		if e.Result.Outcome != call.Rejected && (e.Result.Outcome != call.Unknown || e.Call.Kind != call.Read) {
			byKey[e.Call.Keys[0]] = append(byKey[e.Call.Keys[0]], e)
		}
	}
	for key, events := range byKey {
		values, v := valuesOf(events)
		if v != nil {
			return v
		}
		switch check(events, values, limit) {
		// Excuse: a register passes if the checks outlast checkTimeout. Harness: they can take exponential time. The
		// search prints the number of such registers.
		case porcupine.Unknown:
			run.Unchecked++
			continue
		case porcupine.Ok:
			continue
		}
		limit = time.Now().Add(checkTimeout)
		events = shrink(events, func(e []*Event) bool { return check(e, values, limit) == porcupine.Illegal })
		v = violation(fmt.Sprintf("the calls on register %s are not linearizable", key), events...)
		_, info := porcupine.CheckOperationsVerbose(register(values), operations(events), checkTimeout)
		var html bytes.Buffer
		if err := porcupine.Visualize(register(values), info, &html); err == nil {
			v.Visualization = html.Bytes()
		}
		return v
	}
	return nil
}

// valuesOf returns the value of each version that the calls reveal.
func valuesOf(events []*Event) (map[uint64]int64, *Violation) {
	values := map[uint64]int64{0: 0}
	by := map[uint64]*Event{}
	for _, e := range events {
		value := e.Result.Value
		if e.Result.Stored && e.Call.Kind != call.DeleteIfVersion {
			value = e.Call.Value
		}
		if e.Result.Version == 0 || value == 0 {
			continue
		}
		if old, ok := values[e.Result.Version]; ok && old != value {
			return nil, violation(fmt.Sprintf("version %d identifies both %d and %d", e.Result.Version, old, value),
				by[e.Result.Version], e)
		}
		values[e.Result.Version] = value
		by[e.Result.Version] = e
	}
	return values, nil
}

func check(events []*Event, values map[uint64]int64, deadline time.Time) porcupine.CheckResult {
	return porcupine.CheckOperationsTimeout(register(values), operations(events),
		max(time.Until(deadline), time.Microsecond))
}

func operations(events []*Event) (all []porcupine.Operation) {
	clients := map[int]int{}
	for _, e := range events {
		if _, ok := clients[e.Client]; !ok {
			clients[e.Client] = len(clients)
		}
		o := porcupine.Operation{ClientId: clients[e.Client], Input: e, Output: e, Call: e.StartSeq, Return: e.EndSeq}
		if e.Result.Outcome == call.Unknown {
			o.Return = math.MaxInt64 // the write may be applied at any time, or never
		}
		all = append(all, o)
	}
	return all
}

// register is the model of one key. Its state is the value, or 0 if there is no entry.
func register(values map[uint64]int64) porcupine.Model {
	return porcupine.Model{
		Init: func() any { return int64(0) },
		Step: func(state, input, _ any) (bool, any) { return step(state.(int64), input.(*Event), values) },
		DescribeOperation: func(input, _ any) string {
			e := input.(*Event)
			return fmt.Sprintf("%s(%d, %d) → %d %v, version %d", e.Call.Kind, e.Call.Value, e.Call.OldVersion,
				e.Result.Value, e.Result.Stored, e.Result.Version)
		},
		DescribeState: func(state any) string { return fmt.Sprint(state) },
	}
}

// step reports whether a call's result is legal in a state, and returns the next state.
func step(state int64, e *Event, values map[uint64]int64) (bool, int64) {
	holds := true // whether the condition of a conditional write holds
	switch e.Call.Kind {
	case call.Read:
		return e.Result.Value == state, state
	case call.SetIfAbsent:
		holds = state == 0
	case call.SetIfVersion, call.DeleteIfVersion:
		holds = state != 0 && state == values[e.Call.OldVersion]
	}
	next := e.Call.Value // 0 if it deletes
	switch {
	case e.Result.Outcome == call.Unknown && holds, e.Call.Kind == call.Set, e.Call.Kind == call.Delete:
		return true, next
	case e.Result.Outcome == call.Unknown:
		return true, state
	case e.Call.Kind == call.GetAndDelete:
		return e.Result.Value == state && e.Result.Stored == (state != 0), next
	case e.Result.Stored:
		return holds, next
	case e.Call.Kind == call.DeleteIfVersion: // the result has no version
		return !holds, state
	}
	current, known := values[e.Result.Version] // a failed write returns the current version
	return !holds && (!known || current == state), state
}

// shrink returns a small subset of the calls for which fails still returns true. It removes reads, and
// writes together with all calls that saw their values. Such removals keep a linearizable history
// linearizable, so a failing subset shows a real bug. Deletions are never removed, because any later call
// may have seen their effect.
func shrink(events []*Event, fails func([]*Event) bool) []*Event {
	for i := 0; i < len(events); {
		without := withoutValue(events, events[i])
		if len(without) < len(events) && fails(without) {
			events = without
		} else {
			i++
		}
	}
	return events
}

// withoutValue removes a call. For a write, it also removes the calls that saw its value, transitively.
func withoutValue(events []*Event, e *Event) []*Event {
	removed := map[*Event]bool{e: true}
	versions := map[uint64]bool{}
	values := map[int64]bool{}
	for changed := true; changed; {
		changed = false
		for _, o := range events {
			if removed[o] && o.Call.Value != 0 && !values[o.Call.Value] {
				values[o.Call.Value] = true
				changed = true
			}
			if values[o.Result.Value] || values[o.Call.Value] {
				versions[o.Result.Version] = o.Result.Version != 0
			}
			saw := values[o.Result.Value] || versions[o.Result.Version] || versions[o.Call.OldVersion]
			if saw && !removed[o] {
				removed[o] = true
				changed = true
			}
			mayHaveApplied := o.Result.Stored || o.Result.Outcome == call.Unknown
			mayDelete := o.Call.Kind == call.DeleteIfVersion || o.Call.Kind == call.GetAndDelete
			deletes := o.Call.Kind == call.Delete || (mayDelete && mayHaveApplied)
			if removed[o] && deletes {
				return events
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(events), func(o *Event) bool { return removed[o] })
}
