// Package loader implements GetOrLoad and refresh-ahead, on encoded keys and values.
//
// As in golang.org/x/sync/singleflight, concurrent callers on this node share one call per key. A lease from
// the leader extends this deduplication to the whole cluster. All calls that one caller starts are run by a
// single goroutine, called a fetch, so that GetOrLoadMany can load their keys together.
//
// # The life of a call
//
//	miss ──▶ acquiring ──────────▶ loading ──────────▶ storing ──────────▶ done
//	          │ ▲   │   granted,      │    the function    stored, discarded,  ▲
//	          └─┘   │   denied, or    │    has returned    or 100 ms later     │
//	         busy   │   no response   │                                        │
//	                └─────────────────┴────────────────────────────────────────┘
//	                            another node stored a value
//
// While it is acquiring, a call waits for at most one load on another node. Halfway to the deadline of
// any of its callers, it requests a hedge: a second lease, in case that load hangs. While it is loading,
// it renews its lease. If another node stores a value first, the call returns that value instead. A load
// keeps running for a while after its callers have given up. Its value is stored only if the key has not
// changed since the load started, and if replication has capacity to spare.
//
// A caller that joins a running load confirms with the leader that the key is unchanged. If the call's result
// does not apply to the caller, for example an error from another caller's batch, the caller retries once,
// without waiting for other nodes.
//
// A value's tags are known only after the load. The value is stored only if none of them was invalidated in
// the meantime, and a caller that joined the load retries if one was invalidated before it arrived.
//
// During an outage, when the node has no leader, a call neither requests a lease nor writes to the cluster,
// and keeps its value in a node-local LRU cache. That cache also holds the value of a key whose entry was
// written by another release of the application that is still running. The local value shadows that entry.
package loader
