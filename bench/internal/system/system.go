// Package system adapts imdgo and comparable systems to one small interface: a cluster node that runs in this
// process, or in a subprocess for Redis, and the calls that an application would make.
package system

import (
	"context"
	"errors"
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
	// Read performs a linearizable read, or returns [ErrUnsupported].
	Read(ctx context.Context, caller int, key string) ([]byte, error)
	// ExternalUsage returns the usage of the node's subprocesses.
	ExternalUsage(ctx context.Context) (process.Usage, error)
	// Close stops the node and its subprocesses.
	Close() error
}

// Loader is a [Node] that loads missing values.
type Loader interface {
	// GetOrLoad returns the value under key, and stores value if there is none.
	GetOrLoad(ctx context.Context, key string, value []byte) ([]byte, error)
	// Invalidate removes the value under key from all nodes.
	Invalidate(ctx context.Context, key string) error
}

// ErrUnsupported is returned for an operation that a system does not support.
var ErrUnsupported = errors.New("operation not supported")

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
	// Unsupported maps each operation that is skipped to the reason: either the system lacks it, or the result
	// would be the same as that of another system.
	Unsupported map[Op]string
	// FailoverTimeout is the longest that writes may stall after the leader is lost. Zero means that the
	// system has no failover.
	FailoverTimeout time.Duration
	// HasSubprocesses reports whether a node starts processes that it must stop.
	HasSubprocesses bool
	// Loads reports whether its nodes implement [Loader].
	Loads bool
	// Partitioned systems divide the entries among the nodes.
	Partitioned bool
	// Local systems are in-process caches without clustering. They run only in the single-instance HTTP service
	// cases.
	Local bool
	// Extra systems run only if -systems lists them. The same applies to Partitioned systems.
	Extra bool
	// Description explains how the system is configured.
	Description string
}

// Op is a benchmarked operation.
type Op string

// The operations.
const (
	OpSet     Op = "set"     // a write without a TTL
	OpSetTTL  Op = "set-ttl" // a write with a TTL
	OpSetMany Op = "set-100" // a batch of 100 writes
	OpInsert  Op = "insert"  // a write of a new key, which is what a miss stores
	OpMiss    Op = "miss"    // a GetOrLoad of a new key, whose load function returns immediately
	OpGet     Op = "get"     // a local read
	OpRead    Op = "read"    // a linearizable read
	OpMixed   Op = "mixed"   // nine local reads per write

	OpInvalidate Op = "invalidate" // an invalidation of one key
)

// All lists the systems, imdgo first.
var All = []System{imdgoSystem, imdgoSecretSystem, imdgoTLSSystem, imdgoScrapedSystem, natsSystem, etcdSystem,
	redisSystem, redisWaitSystem, redisPipelinedSystem, otterSystem, imdgoPartitionedSystem, olricSystem,
	redisClusterSystem}

// Find returns the system with the given name.
func Find(name string) (System, bool) {
	i := slices.IndexFunc(All, func(s System) bool { return s.Name == name })
	if i < 0 {
		return System{}, false
	}
	return All[i], true
}

// Names returns the comma-separated names of all systems, or of only the default ones.
func Names(all bool) string {
	var names []string
	for _, s := range All {
		if all || (!s.Partitioned && !s.Extra) {
			names = append(names, s.Name)
		}
	}
	return strings.Join(names, ",")
}

// neverSkip is the SkipReason of systems that are linked into this program.
func neverSkip() string { return "" }

// inProcess is embedded by nodes without subprocesses.
type inProcess struct{}

func (inProcess) ExternalUsage(context.Context) (process.Usage, error) { return process.Usage{}, nil }
