package faults

import (
	"maps"
	"slices"
	"time"
)

// actionsByPoint maps each failpoint to the actions that can be injected there.
var actionsByPoint = map[string][]Action{
	"operations sent":     {Halt, Die, Repeat},
	"batch encoded":       {Halt, Die},
	"batch committed":     {Halt, Die},
	"leadership acquired": {Halt, Die},
	"entries stored":      {Halt, Die},
	"entry applied":       {Halt, Die},
	"snapshot started":    {Halt, Die},
	"snapshot received":   {Halt, Die},
	"vote requested":      {Halt, Die},
	"read index taken":    {Halt, Die},
	"read confirmed":      {Halt},
	"log compacted":       {Die}, // a Halt would delay compaction and exceed the memory budget
	"node added":          {Halt, Die},
	"cluster stopped":     {Halt},
	"member promoted":     {Halt, Die},
	"leader checked":      {Halt, Repeat}, // Repeat makes a follower campaign needlessly

	"placement table loaded": {Halt},
	"epoch written":          {Halt},
	"missing voter chosen":   {Halt},
}

// Points returns the sorted names of the failpoints.
func Points() []string { return slices.Sorted(maps.Keys(actionsByPoint)) }

// slowDown delays a random node each time that it reaches the given failpoint. The delay is random, and less
// than limit.
func (in *Injector) slowDown(point string, limit time.Duration) (func(), bool) {
	in.cluster.SetFailpoint(Failpoint{Point: point, Node: in.anyNode(),
		Duration: time.Duration(in.rand.Int64N(int64(limit))), Always: true})
	return func() { in.cluster.SetFailpoint(Failpoint{}) }, true
}

// haltReadUntilSnapshot halts a read after its consistency check, and isolates the read's node for so long
// that it may need a snapshot to catch up. The read resumes while the node installs that snapshot.
func (in *Injector) haltReadUntilSnapshot() (func(), bool) {
	const isolationTime, catchUpTime = 1500 * time.Millisecond, 1500 * time.Millisecond
	fp := Failpoint{Point: "read confirmed", Node: in.anyNode(), Duration: isolationTime + catchUpTime,
		Hit: make(chan string, 1)}
	in.cluster.SetFailpoint(fp)
	defer in.cluster.SetFailpoint(Failpoint{})
	select {
	case <-fp.Hit:
	case <-time.After(in.meanDuration):
		return nil, false
	}
	in.cluster.SetFailpoint(Failpoint{Point: "snapshot received", Node: fp.Node, Duration: catchUpTime, Always: true})
	heal, _ := in.cut([]string{fp.Node})
	time.Sleep(isolationTime)
	heal()
	time.Sleep(catchUpTime)
	return func() {}, true
}

// hangLeaderDisk simulates a hung disk: it halts the leader's goroutine that stores log entries, for long
// enough that another node can be elected. That goroutine also detects quorum loss, so the old leader does
// not step down. The network holds back the responses to its last heartbeats, and delivers them just as the
// goroutine resumes.
func (in *Injector) hangLeaderDisk() (func(), bool) {
	fp := Failpoint{Point: "entries stored", Node: in.leader(), Hit: make(chan string, 1)}
	fp.Duration = maxElectionTime/2 + time.Duration(in.rand.Int64N(int64(maxElectionTime*2/5)))
	if in.down[fp.Node] {
		return nil, false
	}
	in.cluster.SetFailpoint(fp)
	select {
	case <-fp.Hit:
	case <-time.After(time.Second):
		in.cluster.SetFailpoint(Failpoint{})
		return nil, false
	}
	deadline := time.After(fp.Duration)
	for _, other := range in.cluster.Names() {
		if other != fp.Node {
			in.cluster.CutOneWay(other, fp.Node)
		}
	}
	<-deadline
	in.cluster.Heal()
	return func() {}, true
}

// deposeSlowLeader makes a follower campaign while the leader's links are slow. Because of the delay, the
// old leader is still receiving responses from its own term when the new leader already accepts writes.
func (in *Injector) deposeSlowLeader() (func(), bool) {
	leader := in.leader()
	others := in.others(leader)
	repair := in.delay(leader, MaxDelay)
	time.Sleep(in.randomDuration(MaxDelay, 3*MaxDelay))
	in.cluster.SetFailpoint(Failpoint{Point: "leader checked", Node: in.addLogDetail(others[in.rand.IntN(len(others))]),
		Action: Repeat})
	time.Sleep(3 * MaxDelay)
	in.cluster.SetFailpoint(Failpoint{})
	return repair, true
}

// fireFailpoint arms a random failpoint, and waits for a node to reach it.
func (in *Injector) fireFailpoint() (func(), bool) {
	names := Points()
	point := names[in.rand.IntN(len(names))]
	fp := Failpoint{Point: point, Action: actionsByPoint[point][in.rand.IntN(len(actionsByPoint[point]))],
		Hit: make(chan string, 1)}
	fp.Duration = time.Duration(in.rand.ExpFloat64() * float64(in.meanDuration))
	isolate := fp.Action == Halt && in.cluster.Can(Network) && in.rand.IntN(2) == 0
	if fp.Action == Die {
		fp.Node = in.anyNode()
		if in.down[fp.Node] || !in.tryMarkRecovering(fp.Node) {
			return nil, false
		}
	}
	armed := time.Now()
	in.cluster.SetFailpoint(fp)
	var hit string
	select {
	case hit = <-fp.Hit:
	case <-time.After(in.meanDuration):
		in.cluster.SetFailpoint(Failpoint{})
		select {
		case hit = <-fp.Hit: // it fired just before it was disarmed
		default:
			if fp.Action == Die {
				in.recoveringNode = ""
			}
			return nil, false
		}
	}
	in.addLogDetail(hit)
	in.count([]string{"halted at: ", "killed at: ", "repeated at: "}[fp.Action]+point, time.Now())
	if fp.Action == Die {
		in.cluster.recordExit(hit, armed)
		in.down[hit] = true
		return func() {
			in.cluster.Start(hit)
			in.down[hit] = false
		}, true
	}
	in.run.Faults.Halt(hit, fp.Duration)
	if isolate {
		in.count("cut off at: "+point, time.Now())
		return in.cut([]string{hit})
	}
	return func() {}, true
}
