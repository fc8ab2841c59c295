package partition

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// Kind is the kind of the requests about partitions, see internal/transport/rpc.
const Kind rpc.Kind = 18

// askTimeout bounds a request with its response.
const askTimeout = 2 * time.Second

// The methods. Their numbers are on the wire: new ones are only appended.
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

// request is a pointer to a request of type Req, whose response has type Resp.
type request[Req, Resp any] interface {
	*Req
	Serve(context.Context, server, *Resp) error
}

// response is a pointer to a response of type Resp.
type response[Resp any] interface {
	*Resp
	Header() *ack
}

// ack is the header of every response.
type ack struct {
	Error string `msgpack:"error"` // why the request failed; "": it succeeded
}

func (a *ack) Header() *ack { return a }

// createRequest asks the metadata leader to create the partitions.
type createRequest struct{ Shape }

// readyRequest asks the metadata leader whether all partitions have all of their replicas.
type readyRequest struct{}

type readyResponse struct {
	ack
	Missing string `msgpack:"missing"` // describes the missing replicas; "": there are none
}

// leaveRequest tells the metadata leader that the sender is about to close, see [Partitions.leave].
type leaveRequest struct {
	Node string `msgpack:"node"` // the sender's ID in the placement table
}

type leaveResponse struct {
	ack
	AllLeaving bool `msgpack:"allLeaving"` // all nodes are about to close
	AtRisk     int  `msgpack:"atRisk"`     // the number of partitions that the remaining nodes could not continue
}

// epochID identifies one epoch of a partition.
type epochID struct {
	Partition int    `msgpack:"partition"`
	Epoch     uint64 `msgpack:"epoch"`
}

// sealRequest asks a node to seal some of its replicas, and to describe their logs.
type sealRequest struct {
	Replicas []sealTarget `msgpack:"replicas"`
}

type sealTarget struct {
	epochID
	Followers []string `msgpack:"followers"` // the nodes that a leader lets catch up first
}

type sealResponse struct {
	ack
	Results []sealResult `msgpack:"results"` // one for each replica
}

type sealResult struct {
	Error   string           `msgpack:"error"`
	Missing bool             `msgpack:"missing"` // the node has no replica, although it should
	Log     placement.Report `msgpack:"log"`
}

// receiveRequest asks a node to start a non-voting replica.
type receiveRequest struct{ epochID }

// transferRequest asks the leader of a partition to send its state and its log to a node.
type transferRequest struct {
	epochID
	Node string `msgpack:"node"`
}

type transferResponse struct {
	ack
	CaughtUp bool `msgpack:"caughtUp"` // the node has everything but the latest entries
}

// abandonRequest cancels the transfer of a partition to a node. It goes to that node and to the partition's leader.
type abandonRequest struct {
	epochID
	Node string `msgpack:"node"`
}

// scanRequest asks a node for a page of its replica.
type scanRequest struct {
	Partition int             `msgpack:"partition"`
	Lookup    group.Lookup    `msgpack:"lookup"`
	Index     uint64          `msgpack:"index"` // the replica must have applied the log up to here
	Selection group.Selection `msgpack:"selection"`
}

type scanResponse struct {
	ack
	Page *group.Page `msgpack:"page"`
}

var errNotLeader = errors.New("this node does not lead the partition")

// errMalformed is returned for a message that another node cannot have sent.
var errMalformed = fmt.Errorf("%w: a malformed question about a partition", errs.ErrInvalid)
