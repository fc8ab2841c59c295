package faults

import (
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

const (
	// lagDuration is how long transferToLaggingVoter keeps the target from storing log entries.
	lagDuration = 5 * time.Second
	// maxTransferStall is how long a write may take during the attempted leadership transfer.
	maxTransferStall = 2500 * time.Millisecond
)

// isolateLeaderWithFollower separates the leader and one follower from a quorum, until that quorum
// has elected a leader. The old leader still receives acknowledgments, but too few to commit.
func (in *Injector) isolateLeaderWithFollower() (func(), bool) {
	leader := in.otherLeader("")
	followers := in.others(leader)
	if leader == "" || len(followers) < 4 {
		return nil, false
	}
	minority := []string{in.addLogDetail(leader), in.addLogDetail(followers[in.rand.IntN(len(followers))])}
	heal, _ := in.cut(minority)
	in.awaitLeaderOutside(minority...)
	return heal, true
}

// awaitLeaderOutside waits up to maxElectionTime for a leader that is not among nodes.
func (in *Injector) awaitLeaderOutside(nodes ...string) {
	for start := time.Now(); time.Since(start) < maxElectionTime; time.Sleep(20 * time.Millisecond) {
		if leader := in.otherLeader(nodes[0]); leader != "" && !slices.Contains(nodes, leader) {
			return
		}
	}
}

// transferToLaggingVoter requests a leadership transfer to a voter that responds to heartbeats but stores
// no log entries. Writes must continue during the attempt. In some runs, the leader is then deposed while
// the voter still lags, and leadership is later transferred back to it.
func (in *Injector) transferToLaggingVoter() (func(), bool) {
	if in.hadLaggingTransfer && !in.userSelected { // once per run, to leave time for other faults
		return nil, false
	}
	voter, ok := in.anyReady()
	leader := in.otherLeader(voter)
	if !ok || leader == "" || !in.tryMarkRecovering(voter) { // the cluster may remove the voter
		return nil, false
	}
	fp := Failpoint{Point: "entries stored", Node: voter, Duration: lagDuration, Hit: make(chan string, 1)}
	in.cluster.SetFailpoint(fp)
	defer in.cluster.SetFailpoint(Failpoint{})
	in.timeWrite(in.addLogDetail(leader))
	select {
	case <-fp.Hit:
	case <-time.After(maxHealthyLatency):
		return nil, false
	}
	in.hadLaggingTransfer = true
	caughtUp := time.After(lagDuration)
	// Excuse: real runs skip the check of the latency. Harness: a busy machine can delay a write as much as a bug does.
	checkLatency := in.timeWrite(leader) < maxHealthyLatency && !in.cluster.Can(RealTime)
	var request sync.WaitGroup
	request.Go(func() { in.transfer(leader, voter) })
	for start := time.Now(); time.Since(start) < 2*time.Second; time.Sleep(probeInterval) {
		if took := in.timeWrite(leader); checkLatency && took >= maxTransferStall {
			in.fail("a write on %s took %.1f s during a leadership transfer to %s, which lags", leader,
				took.Seconds(), voter)
		}
	}
	request.Wait()
	deposed := in.cluster.Can(Network) && in.rand.IntN(2) == 0
	if deposed {
		heal, _ := in.cut([]string{leader})
		defer func() {
			in.awaitLeaderOutside(leader)
			heal()
			in.transfer(voter, leader)
		}()
	}
	<-caughtUp
	return func() {}, true
}

// transfer calls TransferLeadership on the node caller, with the given target. It ignores errors.
func (in *Injector) transfer(caller, target string) {
	in.cluster.Do(caller, &call.Call{Kind: call.Transfer, Member: in.cluster.Address(target),
		Timeout: maxTransferStall})
}

// timeWrite returns how long a write on a node takes, whatever its outcome.
func (in *Injector) timeWrite(node string) time.Duration {
	start := time.Now()
	in.cluster.Do(node, &call.Call{Kind: call.Set, Map: "probes", Keys: []string{"transfer"},
		Timeout: maxTransferStall})
	return time.Since(start)
}
