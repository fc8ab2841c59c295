package partition

import (
	"errors"
	"fmt"
	"slices"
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

// ask says what a request wants. The numbers are on the wire: new ones are only appended.
type ask uint8

const (
	askOpen ask = iota + 1 // create the partitions
	_
	askHalt    // end your replicas of these generations, and describe their logs
	askReceive // begin a replica without a vote
	askAdd     // you lead: send your state to a node, and say whether it has everything
	askWhole   // you are the home leader: do all partitions have all of their copies?
	askAbandon // a node shall not receive a partition any more: you are that node, or you lead
	askLeave   // you are the home leader: this node is about to close, see Partitions.leave
	_
	askPage // you have a copy: send some entries of a map
)

// request asks a node about some partitions.
type request struct {
	Ask   ask
	Shape Shape // of askOpen
	Items []item
	Scan  *scan // of askPage
}

// item is the part of a request about one generation of a partition.
type item struct {
	Partition  int
	Generation uint64
	Nodes      []string // of askHalt: the followers that a leader waits for; of askAdd: the node
}

// response has an answer to each item.
type response struct {
	Refused     string // why the request was not handled, "" if it was
	NobodyStays bool   // of askLeave: all nodes are about to close
	Only        int    // of askLeave: the number of partitions that the staying nodes could not go on with
	Missing     string // of askWhole: what is missing, "" if nothing is
	Items       []answer
	Page        *group.Page // of askPage
}

// answer is the answer to one item.
type answer struct {
	Ready   bool // of askAdd: the node has everything
	Error   string
	Missing bool             // of askHalt: the node has no replica, although it should
	Report  placement.Report // of askHalt
}

// bound returns false if another node cannot have sent a request.
func (q *request) bound(from rpc.Sender) bool {
	// no node closes in the name of another one
	return q.Ask != askLeave || slices.ContainsFunc(q.Items,
		func(it item) bool { return len(it.Nodes) == 1 && serverOf(it.Nodes[0]) == from.ID() })
}

var errNotLeader = errors.New("this node does not lead the partition")

// scan asks a node for a page of its copy.
type scan struct {
	Lookup group.Lookup
	Index  uint64 // the copy must have applied the log up to here
	Want   group.Selection
}

// errMalformed is returned for a message that another node cannot have sent.
var errMalformed = fmt.Errorf("%w: a malformed question about a partition", errs.ErrInvalid)
