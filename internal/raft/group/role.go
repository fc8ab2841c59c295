package group

import (
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/raft/proposer"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// A role holds the rules that the metadata group and a partition group each have in a form of their own. It is a
// [metadataRole] or a [partitionRole].
type role interface {
	proposer.Role

	// receive passes the operations that another node has forwarded to submit.
	receive(req *rpc.Incoming, submit forward.Submit)
	// deliver passes on the results of applied operations. origin is the client ID of the process that submitted
	// them, and firstSeq is the sequence number of the first one.
	deliver(origin, firstSeq uint64, results []command.Result, timestamp int64)
	// nextProtocolVersion returns the protocol version of the next log entry, or 0 to keep the current one. proposed is
	// the argument of [Versions.Propose], and changedAt the cluster time of the last change or later.
	nextProtocolVersion(current, proposed uint8, changedAt int64) uint8
	// lastContact returns the last time at which this node had a reachable leader, or the zero time.
	lastContact() time.Time
	// maxEntrySize and maxSnapshotSize return the largest acceptable sizes in bytes.
	maxEntrySize() int64
	maxSnapshotSize() int64
}
