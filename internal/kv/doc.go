// Package kv implements maps on top of a node: it routes keys to shards, and reads, writes, updates and
// watches entries.
//
// An [Engine] holds the state that all maps of a node share. A [Map] consists of shards, one per Raft group.
// A [Replicated] map has a single [Shard] in the metadata group, which is the Raft group that spans all
// members. A [Partitioned] map has one shard in each partition. A router finds the shard of a key, and each
// shard's backend hides how its kind of group is read.
//
// Package invalidation holds the keys and tags that are waiting for their removal, package checkin tells the cluster
// that none is lost, and package registry keeps the options of the maps up to date. None of them knows the types of
// this package.
//
// The files whose names start with "load" serve only package loader.
//
// These types work on encoded keys and values. Only [Typed] knows the caller's key and value types. The
// compiler instantiates generic code for each pair of types, so keep Typed small, and do not embed fields
// in generic types: their promoted methods are instantiated too.
package kv
