// Package eviction implements the policies that choose which cache entries to evict. A [Policy]
// orders the entries of one map. [S3FIFO] is the default, and [LRU] is available for users who
// expect recency-based eviction.
//
// This package is part of imdgo's implementation and is not meant to be imported by applications.
// Its API may change in any release. To choose a policy, pass an
// [github.com/inelpandzic/imdgo.EvictionPolicy] when opening a map.
//
// When maps compete for memory, the caller compares their [Policy.Oldest] and [Policy.Penalty].
//
// # Replication
//
// Every replica keeps a policy for each map and notifies it of insertions and removals in log
// order. Only the leader selects victims. It records them in the log, and all replicas, including
// the leader, evict them when they apply that log entry.
//
// All replicas thus see the same insertions, but not the same reads. A reader only marks the entry
// with the lock-free [Hook.MarkRead], and the policy inspects the mark when it considers the entry
// for eviction. [RemoteReads] contributes the reads made on other nodes.
//
// Followers infer the leader's decisions from the evictions. If a victim is not the oldest entry in
// its queue, the leader must have skipped the older ones, so the follower reinserts them too. This
// keeps its order close enough to the leader's that it can take over at any time.
//
// # Concurrency and determinism
//
// A policy reads no system clock, takes no locks and starts no goroutines. The caller must
// serialize all calls, except those to the methods of [Hook]. A policy is also unaware of the
// memory budget: the caller takes as many victims as it needs. No result depends on the iteration
// order of a Go map.
package eviction
