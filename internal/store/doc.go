// Package store holds the entries of the cache in memory.
//
// A [Map] owns the entries of one map, and the indexes that find them:
//
//	index        by key; a concurrent map
//	readTable    by key, without a lock, for popular entries and their decoded values
//	sequence     in insertion order
//	expiryIndex  by expiry time
//	tagIndex     by tag
//
// Maps that share an [ExpiryQueue] expire their entries in a common order, and those that share a [ReadBudget] share
// the memory of their read tables.
//
// The package knows nothing of the log, of limits or of replication: package fsm decides what to store. The same
// calls must have the same results on every node, so the package reads no clock, starts no goroutines and performs no
// I/O. The layout of the indexes differs between nodes, but only the contents of the read tables are observable.
package store
