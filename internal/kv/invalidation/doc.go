// Package invalidation holds a node's pending invalidations, and retries their removal until it has been applied.
//
// The [Queue] of a node orders all its invalidations: of keys, of whole maps and of tags. It hides the affected
// entries from this node's reads, and sends the removals to each Raft group of the [Cluster] in that order.
//
//	pending.go    when a key stops being pending, and how removals are sent
//	batch.go      why the order holds when repeats are merged
//	overflow.go   what happens when pending invalidations take too much memory
//	hide.go       what reads must miss
//	ticket.go     how callers wait
package invalidation
