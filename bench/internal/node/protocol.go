// Package node implements the child process of a benchmark run. It hosts one node of a system, or all nodes
// with -one-process, and runs workloads on them at the parent's request.
package node

import (
	"github.com/inelpandzic/imdgo/bench/internal/load"
	"github.com/inelpandzic/imdgo/bench/internal/system"
)

// The requests that a [Host] serves, with their argument and result types.
const (
	OpOpen            = "open"     // OpenArgs → nothing
	OpReady           = "ready"    // int, the node index → nothing; blocks until the node is ready
	OpIsLeader        = "leads"    // int, the node index → bool
	OpLoad            = "load"     // LoadArgs → load.Result
	OpFill            = "fill"     // FillArgs → nothing
	OpUsage           = "usage"    // bool, whether to collect garbage first → process.Usage
	OpProbeWrites     = "attempts" // int, the node index → []Span; blocks until OpStopProbeWrites
	OpLastAckedWrite  = "newest"   // → int64, start time of the latest acknowledged probe write
	OpStopProbeWrites = "halt"     // → nothing; stops the probe writes
	OpServe           = "serve"    // ServeArgs → string, the address
	OpProfile         = "profile"  // ProfileArgs → nothing
)

// OpenArgs opens a node.
type OpenArgs struct {
	System     string
	NodeConfig system.NodeConfig `json:"Place"` // older builds (see -before) expect this JSON key
}

// LoadArgs runs a workload on a node.
type LoadArgs struct {
	Node int
	Spec load.Spec
}

// FillArgs writes the keys in [From, To) with a TTL, in batches of 100.
type FillArgs struct {
	Node     int
	From, To uint64
}

// ServeArgs starts the HTTP service in front of a node.
type ServeArgs struct {
	Node        int
	MemoryLimit int64 // like GOMEMLIMIT, in bytes; 0 means no limit
}

// A Span holds the start and end of one call, in Unix nanoseconds.
type Span struct{ Start, End int64 }

// ProfileArgs controls profiling. If CPUProfilePath is set, a CPU profile is started. Otherwise any running CPU
// profile is stopped, and a heap profile is written if HeapProfilePath is set.
type ProfileArgs struct {
	CPUProfilePath  string `json:"Begin"` // older builds (see -before) expect these JSON keys
	HeapProfilePath string `json:"Heap"`
}
