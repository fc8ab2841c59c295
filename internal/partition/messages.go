package partition

import (
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// callTimeout bounds one RPC.
const callTimeout = 2 * time.Second

// The method numbers are part of the wire format: only append to this list.
const (
	methodCreate   rpc.Method[createRequest, ack]                = 1
	methodReady    rpc.Method[readyRequest, readyResponse]       = 2
	methodLeave    rpc.Method[leaveRequest, leaveResponse]       = 3
	methodSeal     rpc.Method[sealRequest, sealResponse]         = 4
	methodReceive  rpc.Method[receiveRequest, ack]               = 5
	methodTransfer rpc.Method[transferRequest, transferResponse] = 6
	methodAbandon  rpc.Method[abandonRequest, ack]               = 7
	methodScan     rpc.Method[scanRequest, scanResponse]         = 8
)

// response is a pointer to one of the response types.
type response interface{ header() *ack }

// ack is the header of every response.
type ack struct {
	Error string `msgpack:"error"` // empty on success
}

func (a *ack) header() *ack { return a }

// createRequest tells the metadata leader to create the partitions.
type createRequest struct{ Shape }

// readyRequest queries the metadata leader for missing replicas.
type readyRequest struct{}

type readyResponse struct {
	ack
	Missing string `msgpack:"missing"` // describes the missing replicas, if any
}

// leaveRequest tells the metadata leader that the sender is about to close; see [Partitions.leave].
type leaveRequest struct {
	Node processID `msgpack:"node"` // the sender's ID in the placement table
}

type leaveResponse struct {
	ack
	AllLeaving bool `msgpack:"allLeaving"` // all nodes are about to close
	AtRisk     int  `msgpack:"atRisk"`     // the number of partitions that cannot continue without the sender
}

// epochID identifies one epoch of a partition. An epoch is one Raft group for the partition, with a fixed set
// of voters.
type epochID struct {
	Partition int    `msgpack:"partition"`
	Epoch     uint64 `msgpack:"epoch"`
}

// sealRequest tells a node to seal (permanently stop) the listed replicas, and to describe their logs.
type sealRequest struct {
	Replicas []sealTarget `msgpack:"replicas"`
}

// sealTarget names one replica to seal.
type sealTarget struct {
	epochID
	Followers []processID `msgpack:"followers"` // the leader lets these nodes catch up before it seals
}

type sealResponse struct {
	ack
	Results []sealResult `msgpack:"results"` // one for each replica
}

type sealResult struct {
	Error   string           `msgpack:"error"`
	Missing bool             `msgpack:"missing"` // the node should hold a replica but does not
	Log     placement.Report `msgpack:"log"`     // describes the sealed replica's log
}

// receiveRequest tells a node to start a non-voting replica.
type receiveRequest struct{ epochID }

// transferRequest tells a partition's leader to send a snapshot and its log to a node.
type transferRequest struct {
	epochID
	Node processID `msgpack:"node"` // the node that receives the partition
}

type transferResponse struct {
	ack
	CaughtUp bool `msgpack:"caughtUp"` // the node holds all but the latest log entries
}

// abandonRequest cancels the transfer of a partition to a node. It goes to that node and to the partition's leader.
type abandonRequest struct {
	epochID
	Node processID `msgpack:"node"` // the node that was receiving the partition
}

// scanRequest requests one page of a replica's cache entries.
type scanRequest struct {
	Partition int               `msgpack:"partition"`
	Lookup    group.ReadOptions `msgpack:"lookup"`    // the map to scan, and how to read it
	Index     uint64            `msgpack:"index"`     // minimum log index that the replica must have applied
	Selection group.PageRequest `msgpack:"selection"` // the cursor and the page size
}

type scanResponse struct {
	ack
	Page *group.Page `msgpack:"page"`
}

var errNotLeader = errors.New("not the partition's leader")

// errMalformed is returned for a message that a correct node cannot have sent.
var errMalformed = fmt.Errorf("%w: malformed partition message", errs.ErrInvalid)
