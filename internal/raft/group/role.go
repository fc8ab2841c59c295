package group

import (
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/raft/proposer"
	"github.com/inelpandzic/imdgo/internal/raft/raftrpc"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// A role is everything in which a replica of the metadata group and one of a partition group differ. It is a
// [metadataRole] or a [partitionRole]; partition.go explains the differences.
type role interface {
	proposer.Role

	// createsLog reports whether a replica on disk must create its log, instead of opening an existing one.
	createsLog(*Identity) bool
	// onResume is called before Raft starts, if the replica has found existing state on disk.
	onResume()
	// configureRaft and configureTransport adjust the settings of a new replica.
	configureRaft(*raft.Config)
	configureTransport(*raftrpc.Config)
	// onRun is called before a replica becomes the current one, and onStop after its context is canceled.
	onRun(*lifetime)
	onStop(*raftNode)

	// onLeading is called on a new leader, once it has applied the entries of previous terms.
	onLeading()
	// announce tells the followers that this node is their leader, unless they learn that anyway.
	announce(*Leadership)
	// nextProtocolVersion returns the protocol version of the next log entry, or 0 to keep the current one. proposed is
	// the argument of [Versions.Propose], and changedAt the cluster time of the last change or later.
	nextProtocolVersion(current, proposed uint8, changedAt int64) uint8
	// isMember reports whether sender is in the configuration of the metadata group. own is the calling replica.
	isMember(own *raftNode, sender transport.NodeID) bool
	// receive passes the operations that another node has forwarded to submit.
	receive(req *rpc.Incoming, submit forward.Submit)

	// markSeen is called before readers can see the effects of the log entry at index; see [Group.Seen].
	markSeen(id *Identity, index uint64)
	// setClock is called with the timestamp of each applied log entry, and restoreClock with that of a snapshot.
	setClock(k *timekeeper, timestamp int64, at protocol.LogPosition)
	restoreClock(k *timekeeper, timestamp int64)
	// resetClock is called when the state is cleared.
	resetClock()
	// logSnapshot reports that a snapshot up to index was installed.
	logSnapshot(index uint64)
}
