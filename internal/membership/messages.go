package membership

import (
	"cmp"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// Kind is the kind of the requests about the cluster, see internal/transport/rpc.
const Kind rpc.Kind = 17

const (
	// maxMessage is the maximum size of a request or a response.
	maxMessage = 64 << 10
	// exchangeTimeout bounds a request with its response. A change of Raft's configuration takes a
	// few round trips between the leader and the others.
	exchangeTimeout = 3 * time.Second
)

// ask says what a request wants. The numbers are on the wire: new ones are only appended.
type ask uint8

const (
	askStatus      ask = iota + 1 // nothing but the response
	askPromise                    // promise to form a cluster with the sender, and with no other node
	askRelease                    // the sender releases that promise
	askJoin                       // let the sender join the cluster
	askPromote                    // the sender has caught up: give it a vote
	askLeave                      // let the sender leave the cluster
	askTime                       // the sender needs a stamp of the present time
	askReportReads                // entries that were read on the sender
	askState                      // the sender has no state: make sure that it can be sent one
	askReadPoint                  // the sender has linearizable reads, and needs a point for them
	askLeaderless                 // the sender misses the leader of a group: does this node reach none, either?
	askRecover                    // the sender wants to go on without the voters that do not answer
	// the sender is about to close, and may return: let another member have its vote meanwhile
	askRest
	_
	askTransfer // an operator wants another leader
	askRemove   // an operator wants a dead member to be removed
	askDrain    // an operator takes this node out of service
	askTurn     // it is the sender's turn to be drained: record that
	askRaise    // the leader is about to raise the level: record that in the data directory
	askRole     // granted unless the sender has a part in replacing a silent voter
)

// isForMembers reports whether only members may send such a request. Nodes that look for a cluster,
// or have found another one, send the rest. So does a node whose vote has yet to arrive in the log
// of the node that it asks.
func (a ask) isForMembers() bool {
	switch a {
	case askTime, askReportReads, askState, askTransfer, askRemove, askDrain, askTurn, askRaise, askRole:
		return true
	}
	return false
}

// request is a message about the cluster. Every request describes its sender, but only the session
// says who that is: a message that names its sender could name any node.
type request struct {
	Ask             ask
	Name            string                  `msgpack:"-"` // the sender's name, from the session
	Incarnation     transport.Incarnation   `msgpack:"-"` // of the sender, from the session
	Cluster         transport.ClusterID     // 0: none
	HasLeader       bool                    // the sender knows a leader
	Seeds           []string                // the list that the user has given, sorted
	BootstrapQuorum int                     // the user's WithBootstrapQuorum, 0: none
	Round           uint64                  // the sender's latest attempt to form a cluster
	Candidates      []transport.Incarnation // of askPromise: the nodes that the sender asks
	Budget          int64                   // the sender's memory for entries, in bytes
	Protocol        uint8                   // the highest level that the sender reads
	Raise           uint8                   // of askRaise: the next level
	ExplicitBudget  bool                    // the sender's user has set that budget in bytes
	Reads           []byte                  // of askReportReads: see command.AppendReads
	Index, Term     uint64                  // of askState and askRecover: the last entry of the sender's log
	// of askLeaderless: Raft's address of the leader that the sender misses, "" if it knows none
	Leader string
	// of askLeaderless: the sender has asked before, and now makes sure that it reaches a majority
	Confirm bool
	Version uint64 // of askTurn: of the record that the sender replaces
	// of askTransfer, askRemove and askDrain: the server ID of the member that it is about
	Target  string
	Group   uint16 // that the request is about, 0 if it is about the members
	NoSeeds bool   // the sender's user has given no list
	// NextIncarnation belongs to askPromise, askRelease and askRecover: the incarnation in which the sender
	// goes on with its data. 0: it is empty, or a user wants it.
	NextIncarnation transport.Incarnation
	Mode            RecoveryMode          // of askRecover
	Replaced        []transport.ClusterID // the clusters that the sender's cluster has replaced
}

// serverID returns the ID under which the sender of a request is, or would be, a member.
func serverID(q *request) raft.ServerID { return group.Server(q.Name, q.Incarnation).ID }

// founder returns the incarnation that founds a cluster.
func (q *request) founder() transport.Incarnation { return cmp.Or(q.NextIncarnation, q.Incarnation) }

// response answers every request. It always describes the node that answers.
type response struct {
	Name            string                `msgpack:"-"` // from the session, as in a request
	Incarnation     transport.Incarnation `msgpack:"-"` // as Name
	Cluster         transport.ClusterID   // 0: none
	Seeds           []string
	BootstrapQuorum int
	Voters          []string                // the server IDs of the voters in the newest configuration that the node knows
	Leader          string                  // Raft's address of the leader, "" if none is known
	IsLeader        bool                    // the node is the leader of the request's group
	KnowsSender     bool                    // the sender is in the node's configuration
	CommitIndex     uint64                  // the commit index of the request's group
	LastIndex       uint64                  // the index of its last log entry
	LastLog         command.LogPosition     // the last entry of the home group's log
	Term            uint64                  // Raft's term in that group
	Time            int64                   // that group's time, 0 if it is not known
	HighestVersion  uint64                  // the highest version of a write that the node knows
	Round           uint64                  // the latest attempt to form a cluster
	Bootstrapping   bool                    // that attempt is under way
	Leaving         bool                    // the node is about to leave its cluster
	Closing         bool                    // the node must not become leader: it closes, or it is drained
	OutOfService    bool                    // the node is out of service: it has not all entries yet, ends, or is drained
	Draining        bool                    // the node is drained, or waits for its turn
	Ignored         []transport.Incarnation // founders with which the node forms no cluster
	CanBootstrap    bool                    // the node could found a cluster
	CaughtUp        bool                    // the node has no vote, and has caught up
	Budget          int64                   // the memory for entries, in bytes
	Durable         bool                    // the node has a data directory
	Release         string                  // of imdgo
	Protocol        uint8                   // the highest level that the node reads
	HasNewerData    bool                    // the node keeps its former incarnation for a later release
	Replaced        []transport.ClusterID   // the clusters that the node's cluster has replaced
	SplitBrain      []transport.ClusterID   // the clusters that have replaced the node's cluster, although it has gone on
	Moved           map[string]string       // where to dial the members that have moved, by their names
	Zone            string                  // the user's WithZone
	InSeeds         bool                    // the node is in its list of members
	NoSeeds         bool                    // the node's user has given no list
	UncleanRecovery bool                    // the node has entries, and its user prefers old ones to none
	NextIncarnation transport.Incarnation   // in which the node is about to go on with its data, 0: it is not
	Abandoned       transport.ClusterID     // the last cluster that the process left because the quorum was lost; 0: none

	ReadPoint group.ReadIndex // of askReadPoint

	Granted    bool
	Reason     string // why the request was not granted
	Permanent  bool   // the request will not be granted until a user changes something
	VotersFull bool   // of askPromote: the cluster has all of its voters
}

func (q *request) settings() settings {
	return settings{q.Name, q.Incarnation, q.Seeds, q.BootstrapQuorum, q.Cluster, q.HasLeader, q.Replaced, q.NoSeeds}
}

func (r *response) settings() settings {
	return settings{r.Name, r.Incarnation, r.Seeds, r.BootstrapQuorum, r.Cluster, r.Leader != "", r.Replaced, r.NoSeeds}
}
