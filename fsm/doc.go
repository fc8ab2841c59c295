// Package fsm is the replicated state machine of the cache. It holds maps of entries with versions
// and deadlines, the cluster's clock, the memory limit, and the results of recent requests.
//
// A [Machine] is a pure function of the log: the same log entries produce the same state on every
// node. The package therefore reads no clock, starts no goroutine, does no I/O and uses no random
// numbers. The state never depends on the iteration order of a Go map. The index hashes keys with
// a seed of the process, but the seed only decides where the index stores an entry.
//
// This package is an internal part of imdgo. It carries no compatibility promise.
//
// # Writes and reads
//
// One goroutine applies log entries. Readers run concurrently and take no lock of the machine. A
// reader finds an [Entry] in a concurrent map and loads its [Value], which is immutable. The
// reader passes in the current time. The machine's own clock decides everything that is
// replicated.
//
// # Deadlines
//
// An entry expires when the applied clock reaches its deadline. Every operation then treats the
// entry as absent. The entry leaves memory when an operation needs its room, or when the leader
// logs a command that removes a number of expired entries. The entry with the earliest deadline and
// version goes first. So the removed entries depend on the state alone, not on the layout of a
// node's deadline index.
//
// # Watchers
//
// While somebody on this node watches a map, the machine records its changes in a [ChangeLog]. The
// log is no part of the state.
//
// # Exactly-once writes
//
// A request carries its origin, its sequence number, the origin's first pending sequence number,
// and a deadline. The machine keeps the result of a request until the origin has acknowledged the
// result or the deadline has passed. If the log contains the request a second time, the machine
// returns the stored result or rejects the request. This is the method of section 6.3 of Ongaro's
// thesis, except that time bounds the stored results, not a number of clients.
package fsm
