// Package invalidation holds a node's pending invalidations, and retries their removal until it has been applied.
//
// A [Set] holds the pending keys of one map, or all pending tags, and hides them from this node's reads. It consists of
// one [Queue] per shard, whose goroutine sends the keys through a [Remover]. The [Manager] owns all queues of a node:
// it starts them, limits their memory, and drains them when the node closes.
//
// The comment of [Queue], in pending.go, says when a key stops being pending.
//
// Lock order: Manager.mu, then Set.mu. "Both mutexes" in this package refers to these two.
package invalidation
