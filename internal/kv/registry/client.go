// Package registry keeps the options of maps up to date in the cluster.
//
// The registry is replicated state of the metadata group; see [fsm.Registration]. It records which processes have each
// map open, with their options and schema versions, and derives the map's options from those. This package is one
// process's side of it:
//   - A [Map] combines the process's handles of one map into one declaration.
//   - The reconciler, which [Client.Run] runs, registers the declarations in the background, retires the processes
//     that have exited, and copies the options to the partitions.
//   - A [Preparer] does the same ahead of a write, which must not overtake its map's options.
//   - [Client.DropUnused] frees a name for a release that has changed the map's type.
package registry

import (
	"context"
	"slices"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/telemetry/logqueue"
)

// Node is this process's member of the metadata group.
type Node interface {
	// Do submits an operation to the metadata group, and waits until this node has applied it.
	Do(ctx context.Context, size int, encode forward.Encode) (forward.Outcome, error)
	// Process returns the identity of this process, which changes when the node rejoins its cluster.
	Process() command.Process
	// Cluster returns the ID of the node's cluster, or 0 if it has not joined one.
	Cluster() uint64
	// IsLeader reports whether the node leads the metadata group.
	IsLeader() bool
	// Departed returns a function that reports whether a process had left the cluster at the time of this call.
	Departed() func(command.Process) bool
	// Outage returns a nonzero number while the metadata group has no reachable leader.
	Outage() uint64
}

// Replicas are this node's replicas of the Raft groups.
type Replicas interface {
	// Readable returns nil if the node holds its cluster's state.
	Readable() error
	// TypeOf returns the type of a map in the metadata group. It reports false if the map does not exist.
	TypeOf(name string) (command.MapType, bool)
	// HasEntries reports whether any replica holds an entry of the map.
	HasEntries(name string) bool
	// CheckedIn returns the processes that are checked in; see [fsm.Coverage].
	CheckedIn() []command.Process
	// Partitions returns all partitions, or nil if the node knows of none.
	Partitions() []Partition
}

// State is the local replica of the registry.
type State interface {
	// Registration returns the record of one map, and Registrations those of all maps.
	Registration(fsm.MapID) fsm.Registration
	Registrations() map[fsm.MapID]fsm.Registration
	// Changes returns a number that changes whenever a record does.
	Changes() uint64
	// OptionsAt returns the options of a map, and the log index at which they were read.
	OptionsAt(fsm.MapID) (options command.OptionSet, index uint64)
}

// A Partition is a Raft group that needs a copy of the options of each partitioned map.
type Partition interface {
	// Do submits an operation to the partition, and waits for its outcome.
	Do(ctx context.Context, size int, encode forward.Encode) (forward.Outcome, error)
	// IsLeader reports whether this node leads the partition.
	IsLeader() bool
	// Options returns the options of a map in the local replica. It reports false if the map does not exist there.
	Options(fsm.MapID) (command.OptionSet, bool)
}

// A Client is one process's access to the registry.
type Client struct {
	metadata *metadataGroup
	maps     *openMaps
}

// NewClient returns a client. The caller must call Run.
func NewClient(n Node, replicas Replicas, state State, log hclog.Logger,
	logLimiter *logqueue.Limiter) *Client {
	return &Client{
		metadata: &metadataGroup{n, replicas, state},
		maps: &openMaps{
			log:        log,
			logLimiter: logLimiter,
			wake:       make(chan struct{}, 1),
			all:        make(map[fsm.MapID]*Map),
			changed:    make(map[*Map]bool),
		},
	}
}

// Run runs the reconciler until ctx is done.
func (c *Client) Run(ctx context.Context) {
	r := reconciler{metadata: c.metadata, maps: c.maps, log: c.maps.log}
	r.run(ctx)
}

// Open adds the options and schema versions of a new handle to this process's declaration for a map. id identifies
// the map in the metadata group.
func (c *Client) Open(id fsm.MapID, options []command.Option, schemas ...uint32) *Map {
	m := c.maps.get(id, c.metadata)
	// Every process opens the default map before the program can set its options. Registering that first
	// handle, which has no options, would reset the map's options during a restart. It therefore counts as
	// open only from its first write.
	if id.Name != "" || len(options) > 0 || len(schemas) > 0 {
		m.declare(options, schemas...)
	}
	return m
}

// Mismatched returns the sorted names of the existing maps that this process has opened only with another type.
func (c *Client) Mismatched() (names []string) {
	for _, id := range c.maps.mismatched(c.metadata.replicas) {
		names = append(names, id.Name)
	}
	slices.Sort(names)
	return names
}

// IsUsedLocally reports whether this process has opened a map, or this node holds any of its entries.
func (c *Client) IsUsedLocally(id fsm.MapID) bool {
	return c.maps.has(id) || c.metadata.replicas.HasEntries(id.Name)
}

// DropUnused drops a map if it is empty, and has no registrants. Otherwise it returns nil too. It waits for other
// nodes only if this node's replicas show the map as unused.
func (c *Client) DropUnused(ctx context.Context, id fsm.MapID) error {
	return c.metadata.dropUnused(ctx, id)
}
