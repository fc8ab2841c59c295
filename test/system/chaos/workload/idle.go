package workload

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// idle checks MaxIdle. A read renews an entry, that is, asks the leader to postpone its expiry. An entry
// must not expire while it is read on a node that can reach the leader. It must expire once it has been
// idle for 4/3 of MaxIdle, and never reappear.
//
// A client sets a new key, visits it several times, and then deletes or abandons it. A visit is a few reads
// on one node, with probes before, between and after them. A probe is a conditional write whose condition
// fails. It changes nothing, but shows that the node can reach the leader.
type idle struct{ lastKey atomic.Int64 }

const (
	// visitReads is the number of reads in a visit, enough for a failed renewal to be retried.
	visitReads = 3
	// renewalDelay is the pause after a read, so that its renewal reaches the leader before the next probe.
	renewalDelay = 30 * time.Millisecond
	// noVersion is a version that no entry has. Probes use it as their condition.
	noVersion = 1 << 62
	// minLifetime is how long an entry must stay after the start of a write or visit. It allows for a leader change.
	minLifetime = call.MaxIdle - maxExpiryShift
	// maxLifetime is how long an entry may stay after a write or renewal was applied.
	maxLifetime = call.MaxIdle*4/3 + maxExpiryDelay
)

// Clients implements [Workload].
func (w *idle) Clients() []func(*Client) { return slices.Repeat([]func(*Client){w.use}, 5) }

func (w *idle) use(c *Client) {
	for c.Next() {
		n := w.lastKey.Add(1)
		req := call.Call{Kind: call.Set, Map: c.maybePartitioned(call.Idle), Keys: []string{fmt.Sprint(n)}, Value: n}
		if e := c.DoOnAny(req); e == nil || e.Result.Outcome != call.Done {
			continue
		}
		req.Kind = call.Read
		req.Value = 0
		node := c.AnyNode()
		moves := c.IntN(2) == 0
		for left := c.IntN(8); left > 0 && c.pause(c.upTo(minLifetime)) && w.visit(c, node, req); left-- {
			if moves {
				node = c.AnyNode()
			}
		}
		if c.IntN(2) == 0 {
			w.remove(c, req)
		} else {
			c.pause(time.Duration(1+c.IntN(2))*maxLifetime + renewalDelay)
		}
		req.Linearizable = true
		c.DoOnAny(req)
	}
}

// visit reads an entry several times on one node, with probes in between. It returns false if the entry is
// gone.
func (w *idle) visit(c *Client, node string, read call.Call) bool {
	probe := call.Call{Kind: call.DeleteIfVersion, Map: read.Map, Keys: read.Keys, OldVersion: noVersion,
		Timeout: minLifetime}
	read.Timeout = minLifetime
	c.Do(node, probe)
	for i := range visitReads {
		read.Linearizable = i == visitReads-1
		if e := c.Do(node, read); e == nil || (e.Result.Outcome == call.Absent && read.Linearizable) {
			return e == nil
		}
		time.Sleep(renewalDelay)
		if e := c.Do(node, probe); e == nil || e.Result.Outcome != call.Done {
			break
		}
	}
	return true
}

// remove waits until a read would renew an entry, and deletes it. It then reads the entry on all nodes. A
// lagging node may still hold it and send a renewal, which must not bring it back.
func (w *idle) remove(c *Client, read call.Call) {
	c.pause(call.MaxIdle / 3)
	c.DoOnAny(call.Call{Kind: call.Delete, Map: read.Map, Keys: read.Keys})
	for _, node := range c.recorder.run.Cluster.Names() {
		c.Do(node, read)
	}
	c.pause(maxRoundTrip)
}

// Finish implements [Workload].
func (w *idle) Finish(c *Client) { c.inspectPartitions() }

// Check implements [Workload].
func (w *idle) Check(run *Run, calls []*Event) *Violation {
	var keys []string
	byKey := map[string][]*Event{} // one client makes all calls of a key, and Set is the first
	for _, e := range withoutInspections(calls) {
		byKey[e.Call.Keys[0]] = append(byKey[e.Call.Keys[0]], e)
		if e.Call.Kind == call.Set && e.Result.Outcome == call.Done {
			keys = append(keys, e.Call.Keys[0])
		}
	}
	isLost := lostKeys(calls)
	for _, key := range keys {
		if v := checkIdleExpires(run, byKey[key]); v != nil {
			return v
		}
		if v := checkIdleStays(run, byKey[key]); v != nil && !isLost(byKey[key][0]) {
			return v
		}
	}
	return nil
}

// checkIdleStays checks that an entry exists for at least minLifetime after its write, and after each visit
// that satisfies isUndisturbed.
func checkIdleStays(run *Run, calls []*Event) *Violation {
	lifetime := minLifetime
	// Excuse: in a real run, an entry may expire another maxRoundTrip early. Harness: on a busy machine, the clock of
	// the node that renews the entry may lag.
	if !run.InProcess {
		lifetime -= maxRoundTrip
	}
	lastUse := calls[:1]
	for i, e := range calls {
		if e.Call.Kind == call.Delete {
			break
		}
		// Excuse: an entry may expire maxExpiryShift early, even without an election, plus any jumps of clocks since a
		// second before its last use. Elections and jumps shift expiry; see docs/limits.md#expiry.
		expiry := lastUse[0].From + lifetime - run.Faults.jumped(period{lastUse[0].From, e.To})
		if e.Call.Linearizable && e.Result.Outcome == call.Absent && e.To < expiry {
			return violation("an entry is gone, although it was in use", slices.Concat(lastUse, calls[i:i+1])...)
		}
		// Excuse: reads need not renew an entry if their node was paused, or did not complete the visit within a
		// quarter of MaxIdle. Renewals need a leader; see docs/limits.md#expiry.
		if visit := calls[max(i-2*visitReads, 0) : i+1]; isUndisturbed(visit) {
			lastUse = visit
		}
	}
	return nil
}

// isUndisturbed reports whether the calls form a complete visit during which the node reached the leader.
// Its last read shows that the entry still existed when the renewals arrived.
func isUndisturbed(visit []*Event) bool {
	for i, e := range visit {
		wantKind := []call.Kind{call.DeleteIfVersion, call.Read}[i%2]
		succeeded := e.Result.Outcome == call.Done && !e.Result.Paused
		followsFirst := e.process() == visit[0].process() && e.To-visit[0].From <= call.MaxIdle/4
		if e.Call.Kind != wantKind || !succeeded || !followsFirst {
			return false
		}
	}
	return len(visit) == 2*visitReads+1 && visit[len(visit)-2].Call.Linearizable
}

// checkIdleExpires checks that an entry expires after its last use, and does not reappear.
//
// A fault may delay a renewal until just before the entry expires, and the renewal then extends the entry's
// lifetime long after the read. Each process that has read the entry may therefore add one maxLifetime. In
// fake time, a successful probe shows that the process's earlier renewal has arrived, which removes that
// allowance.
func checkIdleExpires(run *Run, calls []*Event) *Violation {
	var gone *Event
	mayRenew := map[process]bool{}
	allOutcomesKnown := true
	for i, e := range calls {
		found := e.Call.Kind == call.Read && e.Result.Outcome == call.Done
		switch {
		case found && e.Result.Value != calls[0].Call.Value:
			return violation("an entry holds a value that was never written", calls[0], gone, e)
		case found && e.Call.Linearizable && gone != nil:
			return violation("an entry reappeared after it was gone", gone, e)
		// Excuse: an entry may expire maxExpiryDelay late, and each process whose renewal may still be on its way adds
		// one lifetime. A TTL starts when it is applied; see docs/limits.md#expiry.
		case found && e.Call.Linearizable && allOutcomesKnown &&
			e.From > calls[i-1].To+time.Duration(1+len(mayRenew))*maxLifetime:
			return violation(fmt.Sprintf("an entry still existed %v after its last use", e.From-calls[i-1].To),
				calls[:i+1]...)
		case e.Result.Outcome == call.Absent && e.Call.Linearizable,
			e.Result.Outcome == call.Done && e.Call.Kind == call.Delete:
			gone = e
		case e.Call.Kind == call.Read:
			mayRenew[e.process()] = true
			// Excuse: an entry need not expire after a read of unknown outcome, which a paused process may still
			// perform at any later time; see docs/guarantees.md#writes.
			allOutcomesKnown = allOutcomesKnown && e.Result.Outcome != call.Unknown
		case e.Result.Outcome == call.Done && run.InProcess:
			delete(mayRenew, e.process())
		}
	}
	return nil
}
