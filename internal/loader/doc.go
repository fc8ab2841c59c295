// Package loader implements GetOrLoad and refresh-ahead, on encoded keys and values.
//
// As in golang.org/x/sync/singleflight, concurrent callers on this node share the loads of a key. A lease from the
// leader extends this to the whole cluster.
//
// A request is one call of GetOrLoad or GetOrLoadMany, and has a waiter for each missing key. A call is one attempt to
// get a key's value, with the function of the waiter that started it, its owner. A fetch is the goroutine that runs
// the calls that a request starts together, so that GetOrLoadMany loads their keys with one query.
//
// # The life of a call
//
//	──▶ starting ────────────────────┐
//	                                 ▼
//	──▶ acquiring ──────────────▶ loading ──────────▶ storing ──────────▶ done
//	     │ ▲   │   granted,          │    the function    stored, discarded, ▲
//	     └─┘   │   denied, or        │    has returned    or 100 ms later    │
//	    busy   │   no response       │                                       │
//	           └─────────────────────┴───────────────────────────────────────┘
//	                 another node stored a value, or the call was dropped
//
// While it is acquiring, a call waits for at most one load on another node. Halfway to the deadline of any of its
// waiters, it requests a hedge: a second lease, in case that load hangs. A call whose owner has no time for the cluster
// is starting instead. A load keeps running for a while after its waiters have left. Its value is stored only if
// neither its key nor its tags have changed since it started, and no later load on this node has returned.
//
// # When a caller runs its own function
//
// A waiter waits for all calls of its key that are recent enough for it, and takes the first result that applies to
// it. Before it relies on a load that started before it arrived, it confirms with the leader that the key is
// unchanged. One rule decides when it starts a call of its own; see waiter.dueAt. It does so
//
//   - immediately, if it has no call to wait for;
//   - when it has waited for responses of the cluster for a third of its time;
//   - at three quarters of its time, unless this node has started a load of the key since it arrived.
//
// It does not matter whose function the waiter has been waiting for. Two limits can delay the new call. A request's
// function runs at most once at a time, so a fetch drops the keys that it is granted while that function is busy. And
// a key has at most two loads that a new waiter could use: a third replaces the second once its owner has left.
//
// A request that a load function makes is nested. It takes its times from the callers that wait for that function;
// see timing.
//
// # Reloads
//
// A cached value that may have missed an invalidation counts as a miss; see doubt. Its call is a reload, which replaces
// or removes the entry, or else revalidates or supersedes it on this node. In a map with RefreshAfter, the waiter keeps
// the old value as a fallback.
//
// # Values that stay on this node
//
// During an outage, when the node has no leader or waits for a snapshot, a call neither requests a lease nor writes to
// the cluster. A value that the cluster does not take, for that or any other reason, stays in a node-local LRU cache.
// That cache also holds the value of a key whose entry was written by another release of the application that is still
// running. The local value shadows that entry, and its load takes no lease.
package loader
