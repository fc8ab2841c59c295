package loader

import (
	"errors"
	"slices"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/kv/local"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/panics"
)

// maxLoads is the maximum number of concurrent loads of one key on a node: the first, which may be slow, and a second,
// in case the first hangs.
const maxLoads = 2

// errDropped is the result of a call that was abandoned in favor of another. It never reaches a caller.
var errDropped = errors.New("call dropped")

type state uint8

const (
	acquiring state = iota // the call waits for a lease, or for another node's value
	starting               // the call is about to load, and does not wait for the cluster
	loading
	storing // the result is set
	done
)

// A call is an attempt to get the value of one key. From starting until its function returns, it is called a load.
type call struct {
	hit             // the key, its shard, and any entry to replace (due, in doubt or unreadable)
	fetch           *fetch
	keyState        *keyState
	owner           *waiter // whose function the call runs; nil for a refresh
	done            chan struct{}
	created         uint64        // Group.sequence when the call was created
	cluster, outage uint64        // the shard's DataID and outage number when the call was created
	period          local.Period  // the shard's period before the call read baseVersion
	baseVersion     atomic.Uint64 // the load reflects all changes up to this version
	tagsVersion     uint64        // the load reflects all tag invalidations up to this version; set before it starts
	tracking        fsm.Tracking
	isReload        bool   // the key has a value, but that is in doubt
	loaded          result // what the load function returned

	// Guarded by Group.mu.
	state      state
	numWaiters int
	superseded bool        // this node has written or invalidated the key, or a later load has returned
	discarded  bool        // a later load takes precedence, so this one's value must not be stored
	coolsDown  bool        // it is a reload that has failed, and its key is not reloaded for refreshCooldown
	sequence   uint64      // Group.sequence when the call last started to read the data source or the cache
	start      node.Moment // when the load started; zero if it has not
	result     result
}

// result is the outcome of a call.
type result struct {
	found bool
	kv.Value
	original any // what the load function returned, in case Bytes cannot be decoded
	err      error
	failed   bool // err is from the load function, and not ErrNotFound
	panic    *panics.Error

	precedesGap bool // it is, or was built from, a value that may have missed a lost invalidation
}

// inSameCluster reports whether versions from the start of the call can be compared with current ones.
func (c *call) inSameCluster() bool { return c.cluster == c.shard.DataID() }

// precedesJoin reports whether the load started before this node knew the shard's DataID. Its value must not be stored:
// a cluster that forms later has no record of the invalidations that were lost in between.
func (c *call) precedesJoin() bool { return c.cluster == 0 }

// oldVersions returns the versions of the entries that calls are known to replace, or nil if there are none.
func oldVersions(calls []*call) (old []uint64) {
	for i, c := range calls {
		if !c.isReload && !c.fetch.isRefresh {
			continue
		}
		if old == nil {
			old = make([]uint64, len(calls))
		}
		old[i] = c.Version
	}
	return old
}

// The functions in the rest of this file require Group.mu.

// isRunning reports whether c is a load that has neither returned nor been canceled.
func (c *call) isRunning() bool {
	return (c.state == starting || c.state == loading) && c.fetch.ctx.Err() == nil
}

// isCurrent reports whether this node knows of nothing that makes c's value stale.
func (c *call) isCurrent() bool {
	outageEnded := c.outage != 0 && c.outage != c.shard.Outage()
	hasNoClusterYet := c.cluster == 0 && c.state < loading // it gets one when its load starts
	return !c.superseded && (hasNoClusterYet || c.inSameCluster()) && !outageEnded
}

// startedAfter reports whether c calls its load function after the given value of Group.sequence.
func (c *call) startedAfter(sequence uint64) bool {
	return c.state == starting || (c.state > starting && c.sequence > sequence)
}

// ownerHasLeft reports whether the caller whose function c runs no longer waits for the key, or is a nested request
// that has outlived its own caller.
func (c *call) ownerHasLeft() bool {
	return c.owner != nil && (c.owner.hasLeft || c.owner.request.isOrphan)
}

// A keyState holds the calls for one key on this node, and the callers that wait for the key.
type keyState struct {
	key     local.Key
	calls   []*call // oldest first
	waiters []*waiter
}

func (k *keyState) addWaiter(w *waiter) {
	w.keyState = k
	w.position = len(k.waiters)
	k.waiters = append(k.waiters, w)
}

func (k *keyState) removeWaiter(w *waiter) {
	n := len(k.waiters) - 1
	last := k.waiters[n]
	last.position = w.position
	k.waiters[w.position] = last
	k.waiters = slices.Delete(k.waiters, n, n+1)
}

// wake makes the waiters reconsider the key's calls.
func (k *keyState) wake() {
	for _, w := range k.waiters {
		w.request.wake()
	}
}

// loads returns the running loads that l can share, oldest first.
func (k *keyState) loads(l *loader) (loads []*call) {
	for _, c := range k.calls {
		if c.isRunning() && c.fetch.signature == l.signature {
			loads = append(loads, c)
		}
	}
	return loads
}

// hasRoomFor reports whether w may start a load. Stale loads do not count, because w cannot use their values.
func (k *keyState) hasRoomFor(w *waiter) bool {
	loads := slices.DeleteFunc(k.loads(w.request.loader), w.isStale)
	if len(loads) < maxLoads {
		return true
	}
	isNeeded := func(c *call) bool { return !c.ownerHasLeft() }
	return !slices.ContainsFunc(loads[1:], isNeeded) && !w.isInCycle()
}

// replacedBy returns the loads to drop in favor of c, which is about to load. Those are the newest whose owners have
// left, but neither the first that is current, nor a stale one that earlier callers still wait for.
func (k *keyState) replacedBy(c *call) (replaced []*call) {
	if c.owner == nil {
		return nil
	}
	others := slices.DeleteFunc(k.loads(c.fetch.loader), func(o *call) bool { return o == c })
	first := slices.IndexFunc(others, func(o *call) bool { return !c.owner.isStale(o) })
	for i, o := range slices.Backward(others) {
		isExcess := len(others)-len(replaced) >= maxLoads
		isNeeded := i == first || !o.ownerHasLeft() || (c.owner.isStale(o) && o.numWaiters > 0)
		if isExcess && !isNeeded {
			replaced = append(replaced, o)
		}
	}
	return replaced
}

// isRedundant reports whether c, which may now load, should leave that to another call or to none.
func (c *call) isRedundant() bool {
	if c.owner != nil && c.numWaiters == 0 {
		return true
	}
	if c.state == starting {
		return false
	}
	since := c.created
	if c.owner != nil {
		since = max(since, c.owner.staleUpTo)
	}
	return slices.ContainsFunc(c.keyState.loads(c.fetch.loader), func(o *call) bool { return o.sequence > since })
}

// mustContinue reports whether c keeps its fetch from being canceled, after the loads of other keys were replaced.
func (c *call) mustContinue() bool {
	if c.state >= storing {
		return false
	}
	loads := c.keyState.loads(c.fetch.loader)
	first := slices.IndexFunc(loads, (*call).isCurrent)
	return !c.ownerHasLeft() || (first >= 0 && loads[first] == c)
}

// supersedeOlder keeps the loads that started before c from overwriting its value, and from serving later callers.
func (c *call) supersedeOlder() {
	for _, o := range c.keyState.calls {
		isOlder := o.state >= loading && o.sequence < c.sequence
		if isOlder && o.fetch.signature == c.fetch.signature {
			o.superseded = true
			o.discarded = true
		}
	}
}
