// Package lease grants per-key leases, so that one node at a time loads a missing value or updates
// an entry while the others wait.
//
// Leases live in the memory of the leader of the key's Raft group, not in the log, so a new leader
// starts with none. They only reduce contention: every write is still conditional, and a lost lease
// costs nothing but time.
package lease

import (
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// Kind is the kind of the requests for claims, see internal/transport/rpc.
const Kind rpc.Kind = 23

const (
	// updateHold is the time after which the claim for an update ends.
	updateHold = 50 * time.Millisecond
	// loadHold is the time after which the claim for a load ends, unless its node renews it. The
	// node does so after each renewPause.
	loadHold   = time.Second
	renewPause = 300 * time.Millisecond
	// maxWait is how long the leader lets a request for a load wait. Then the node asks again.
	maxWait = 300 * time.Millisecond
	// Patience is how long a node waits for an answer that needs no wait, if callers are waiting.
	Patience = 100 * time.Millisecond

	// MaxKeys is the maximum number of keys in a request.
	MaxKeys = 4096
	// MaxBytes is the size of the keys at which a request is full.
	MaxBytes = 128 << 10
)

// Claims is this node's part in the claims of all groups, through all incarnations of the process.
type Claims struct {
	home  *group.Group
	group func(number uint16) *group.Group
	fail  func(error)

	table   *table
	serving atomic.Int64  // the memory of the requests of other nodes, in bytes
	tickets atomic.Uint64 // the last ticket of this process
}

// New returns a node's claims. find returns the group with a number, or nil. fail stops the node.
func New(home *group.Group, find func(number uint16) *group.Group, fail func(error)) *Claims {
	return &Claims{home: home, group: find, fail: fail, table: newTable()}
}

// Answer is the result of [Client.Look] or [Load.Claim]. Its lists have one element for each key.
type Answer struct {
	Verdicts []Verdict // of a claim
	Changed  []uint64  // of Look: the version of the key's last change; it may be too high
	Now      uint64    // the version of the last write in the group
	Index    uint64    // of the log entry with that write, or of a later one
}

// Verdict says what a node does about a key. The numbers are on the wire: new ones are only
// appended.
type Verdict uint8

const (
	// Free means that the node goes on without a claim: the leader has too many claims, or the load
	// for which the node has waited has failed. So all waiting nodes ask their source at once.
	Free Verdict = iota
	// Claimed means that the node has the claim.
	Claimed
	// Busy means that another node has the claim.
	Busy
	// Found means that there is a value. For a refresh, it means that the entry has changed.
	Found
	// Absent means that the load for which the node has waited has found no value in the source.
	Absent
)
