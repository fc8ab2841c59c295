// Package system adapts imdgo and comparable systems to one small interface: a cluster node that runs in this
// process, or in a subprocess for Redis, and the calls that an application would make.
package system

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/process"
)

// Node is one node of a cluster. It is safe for concurrent use. The caller argument identifies the calling
// goroutine, for systems that assign connections to callers.
type Node interface {
	// Ready waits until this node accepts writes.
	Ready(ctx context.Context) error
	// IsLeader reports whether this node is the leader for writes.
	IsLeader(ctx context.Context) (bool, error)
	// Set returns once the write is acknowledged, as the system defines that. A ttl of 0 means no expiry.
	Set(ctx context.Context, caller int, key string, value []byte, ttl time.Duration) error
	// SetMany writes value under all keys, with the system's most efficient batch operation.
	SetMany(ctx context.Context, caller int, keys []string, value []byte, ttl time.Duration) error
	// Get performs the cheapest read on this node, which may be stale. It returns nil if there is no entry.
	Get(ctx context.Context, caller int, key string) ([]byte, error)
	// ExternalUsage returns the usage of the node's subprocesses.
	ExternalUsage(ctx context.Context) (process.Usage, error)
	// Close stops the node and its subprocesses.
	Close() error
}

// NodeConfig describes a node's position in its cluster.
type NodeConfig struct {
	Index int        // index of this node in Addrs
	Addrs [][]string // listen addresses by node index; each node has System.Ports of them
	Dir   string     // an empty directory for this node, in memory if possible
}

// OwnAddrs returns this node's addresses.
func (p NodeConfig) OwnAddrs() []string { return p.Addrs[p.Index] }

// System is imdgo or a system that it is compared with.
type System struct {
	Name  string // used in flags
	Title string // used in the report
	Ports int    // number of ports per node
	Open  func(NodeConfig) (Node, error)
	// Module is the Go module whose version the report lists.
	Module string
	// SkipReason returns why the system cannot run on this machine, or "" if it can.
	SkipReason func() string
	// FailoverTimeout is the longest that writes may stall after the leader is lost. Zero means that the
	// system has no failover.
	FailoverTimeout time.Duration
	// HasSubprocesses reports whether a node starts processes that it must stop.
	HasSubprocesses bool
	// Local systems are in-process caches without clustering. They run only in the single-instance HTTP service
	// cases.
	Local bool
	// Description explains how the system is configured.
	Description string
}

// Op is a benchmarked operation.
type Op string

// The operations.
const (
	OpSet Op = "set" // a write without a TTL
	OpGet Op = "get" // a local read
)

// All lists the systems, imdgo first.
var All = []System{imdgoSystem, imdgoSecretSystem, imdgoTLSSystem, imdgoPartitionedSystem, natsSystem, etcdSystem,
	redisSystem, redisWaitSystem, redisPipelinedSystem, otterSystem}

// Find returns the system with the given name.
func Find(name string) (System, bool) {
	i := slices.IndexFunc(All, func(s System) bool { return s.Name == name })
	if i < 0 {
		return System{}, false
	}
	return All[i], true
}

// Names returns the comma-separated names of all systems.
func Names() string {
	var names []string
	for _, s := range All {
		names = append(names, s.Name)
	}
	return strings.Join(names, ",")
}

// neverSkip is the SkipReason of systems that are linked into this program.
func neverSkip() string { return "" }

// inProcess is embedded by nodes without subprocesses.
type inProcess struct{}

func (inProcess) ExternalUsage(context.Context) (process.Usage, error) { return process.Usage{}, nil }
