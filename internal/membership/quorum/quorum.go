// Package quorum holds the rules that prevent split brain and allow unattended recovery: how many
// nodes bootstrap a cluster, which members vote, and which survivors may recover.
//
// All functions are pure. A model test applies them to every order of events in a small cluster.
package quorum

// Majority returns the least number that is more than half of n.
func Majority(n int) int { return n/2 + 1 }

// minElectorate is the least length of a list that says who votes. A shorter list only says where
// the cluster is: the cluster must survive the death of the only node in it.
const minElectorate = 3

// IsShort reports whether a list of so many nodes only says where the cluster is.
func IsShort(listed int) bool { return listed < minElectorate }

// Founders returns how many listed nodes must agree before they found a cluster.
//
// Each majority of the voters shares a node with them. The schedule that requires this: seven nodes
// are listed, and five of them vote. Three voters go on in one rack. The other four nodes restart
// while the racks cannot reach each other. They are more than half of the list.
func Founders(listed, maxVoters int) int {
	voters := min(listed, maxVoters)
	return max(Majority(listed), listed-Majority(voters)+1)
}

// Verdict says what a member does whose cluster has no leader.
type Verdict uint8

// The verdicts.
const (
	// Wait: the cluster may have a leader again.
	Wait Verdict = iota
	// GoOn: the voters that are left have all acknowledged writes. The one with the newest log
	// founds the next cluster, with its entries.
	GoOn
	// GoOnOld is GoOn after a loss of acknowledged writes. The user prefers old entries to none.
	GoOnOld
	// GiveUp: acknowledged writes are lost, so the members drop their entries.
	GiveUp
)

// Voters counts the voters of a cluster without a leader.
type Voters struct {
	All    int
	Lost   int // have lost their data, which their next incarnation proves
	Silent int // do not answer, and may have data
}

// Judge returns the verdict of a member with entries. waited is set when nobody can know of a newer
// configuration, or has had time enough to say so. keepOld is set if the user prefers old entries
// to none.
//
// A write needs a majority. So if at most half of the voters are lost, the others have all
// acknowledged writes together.
func (v Voters) Judge(waited, keepOld bool) Verdict {
	left := v.All - v.Lost
	switch {
	case v.All == 0 || left >= Majority(v.All) || !waited:
		return Wait
	case v.Silent == 0 && left > v.All-Majority(v.All):
		return GoOn
	case keepOld:
		return GoOnOld
	}
	return GiveUp
}
