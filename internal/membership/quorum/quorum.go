// Package quorum holds the rules that prevent split brain and allow unattended recovery: how many
// nodes bootstrap a cluster, which members vote, and which survivors may recover.
//
// All functions are pure. A model test applies them to every order of events in a small cluster.
package quorum

// Majority returns the smallest number that is more than half of n.
func Majority(n int) int { return n/2 + 1 }

// MinFaultTolerant is the smallest number of voters that survives the death of one. With fewer seeds, other nodes
// must vote too.
const MinFaultTolerant = 3

// IsShort reports whether a seed list of the given length is too short to determine the voters. The seeds
// then only serve to find the cluster.
func IsShort(seeds int) bool { return seeds < MinFaultTolerant }

// BootstrapQuorum returns how many seeds must agree to bootstrap a cluster.
//
// The result is large enough to intersect every majority of an existing cluster's voters. A simple majority
// of the seeds is not always enough. Scenario: five of seven seeds vote. Three voters keep running in one
// rack, and have a quorum. The other four nodes restart while the racks are partitioned. They are a
// majority of the seeds, and would bootstrap a second cluster.
func BootstrapQuorum(seeds, maxVoters int) int {
	voters := min(seeds, maxVoters)
	return max(Majority(seeds), seeds-Majority(voters)+1)
}

// Decision is what a member of a leaderless cluster does next.
type Decision uint8

const (
	// Wait means that the cluster may still elect a leader.
	Wait Decision = iota
	// Recover means that the surviving voters hold all acknowledged writes. The one with the newest log starts
	// a new cluster with its entries.
	Recover
	// Abandon means that acknowledged writes are lost, so the members drop their entries.
	Abandon
)

// Voters counts the voters of a leaderless cluster.
type Voters struct {
	All          int // total number of voters
	Lost         int // voters known to have restarted without their data
	Unresponsive int // voters that do not respond, and may still hold data
}

// Decide returns what a member that still holds its data should do. doneWaiting means that every node that
// could know a newer configuration has responded or timed out.
//
// A write needs a majority, so if at most half of the voters are lost, every acknowledged write is on at
// least one survivor.
func (v Voters) Decide(doneWaiting bool) Decision {
	survivors := v.All - v.Lost
	switch {
	case v.All == 0 || survivors >= Majority(v.All) || !doneWaiting:
		return Wait
	case v.Unresponsive == 0 && survivors > v.All-Majority(v.All):
		return Recover
	}
	return Abandon
}
