package lifecycle

import (
	"errors"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// An Action is an output of [Machine.Step]. The driver performs the actions of a step in order.
type Action any

// These actions change the local Raft replica.
type (
	// Enter records the incarnation's cluster durably. The driver must perform it before the next step. If that
	// fails, it must drop the step's other actions, and restore the Machine to a copy from before the step.
	Enter struct{ Cluster transport.ClusterID }
	// Bootstrap writes the initial configuration. The other members receive it through replication.
	Bootstrap struct{ Configuration }
	// EnableVoting lets a replica that resumed from its log vote and campaign.
	EnableVoting struct{}
	// SuspendVoting keeps the replica from voting and campaigning for a while.
	SuspendVoting struct{ For time.Duration }
	// Campaign starts an election.
	Campaign struct{}
)

// Configuration is the initial configuration of a cluster. The first voter is this node.
type Configuration struct {
	Voters, NonVoters []transport.NodeID
	// Protocol is the highest protocol version that all of them support. A recovery must write its snapshot in
	// that version: a voter that cannot decode the snapshot could never acknowledge a downgrade through the log.
	Protocol uint8
}

// These actions use the network. Each result is documented with its [Event].
type (
	// Poll requests the status of the seeds, and of the addresses in Also.
	Poll struct{ Also []string }
	// PollMembers is a Poll that also updates the health table, as the leader otherwise does. If a node with another
	// name took over an address, it polls that name too.
	PollMembers Poll
	// CheckSeeds checks that no static seed resolves to several nodes, each of which would bootstrap a cluster.
	CheckSeeds struct{}
	// RequestPromises requests a promise to form a cluster with this node, and with no other.
	RequestPromises struct {
		To      []transport.NodeID
		Attempt Attempt
	}
	// ReleasePromises announces that an attempt is aborted. It yields no result.
	ReleasePromises RequestPromises
	// Join requests that the leader add this node as a non-voter. It yields no result.
	Join struct{ Leader transport.NodeID }
	// Sync obtains a snapshot and the cluster time from the leader, if the node lacks them.
	Sync Join
	// CompareSettings exchanges settings with the leader. It yields no result.
	CompareSettings Join
	// CatchUp is like CompareSettings, and then waits briefly for the log to reach the leader's commit index. It has
	// no result if the leader does not respond.
	CatchUp Join
	// RequestPromotion requests that the leader make this node a voter.
	RequestPromotion Join
	// ProbeRival checks whether the cluster of Member holds a quorum.
	ProbeRival struct{ Member string }
	// ProbeLeader checks whether this node can reach a leader of its cluster.
	ProbeLeader struct{}
	// RequestConsent requests each recipient's consent to a recovery, one at a time.
	RequestConsent struct {
		To              []transport.NodeID
		Mode            RecoveryMode
		LastLog         protocol.LogPosition
		NextIncarnation transport.Incarnation // this node's, or 0 if the recipients take no part in the new cluster
	}
)

// These actions stop the incarnation.
type (
	// Restart drops the node's data, and starts the next incarnation: [Status.Reserved], if that is set.
	Restart struct{ Reason error }
	// Recover keeps the node's data, and starts a new cluster from it, as the configuration's first voter.
	Recover struct {
		Configuration
		Cluster   transport.ClusterID
		Survivors []transport.NodeID // this node and the members that consented, as they were in the old cluster
	}
)

// ErrReplaced is the reason for a [Restart] after another node's recovery.
var ErrReplaced = errors.New("cluster was replaced by another node's recovery: dropping local data to rejoin")

// A LossError is the reason for a [Restart] that loses cache entries, because no other node will provide them.
type LossError string

// Error implements error.
func (e LossError) Error() string { return string(e) }

// These actions only inform.
type (
	// Reply is the response to a request. Err is nil if the request is granted.
	Reply struct {
		Err       error
		Contested bool                  // to a PromiseRequest; see [Promises]
		Reserved  transport.Incarnation // after a consent: this node's incarnation in the recovered cluster, or 0
	}
	// Transition reports a change of state.
	Transition struct {
		From, To State
		Reason   string
	}
	// Searching explains why the node is in no cluster yet.
	Searching struct {
		Text    string
		Advice  string // what an operator should do, unless another node has rejected this one; may be empty
		Overdue bool   // it has found no cluster for so long that an operator should know
	}
	// Warn reports a condition that may need an operator. It is repeated while the condition lasts.
	Warn struct{ Event, Text string }
	// ReportQuorum reports the missing voters, if they prevent an election. [Sync] withdraws the report.
	ReportQuorum struct{}
)
