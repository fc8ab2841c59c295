// Package faults injects faults into a cluster.
//
// To add a fault, add it to the list in list.go. Its inject function breaks something, and returns a
// function that repairs it. If not every cluster supports the fault, specify the [Capability] that it
// needs.
package faults

import (
	"errors"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/workload"
)

// Capability is a set of features that a fault requires of the cluster or the workloads. Where a constant's
// comment lists names, they are the methods of [Cluster] that must be supported.
type Capability uint16

// The capabilities, with the methods that each provides.
const (
	Network      Capability = 1 << iota // CutOneWay, Heal, Delay and Reset
	Packets                             // Lose
	Clocks                              // Skew and Drift
	Jumps                               // Jump
	Pauses                              // Pause and Resume
	Disks                               // Fill, Free and CutPower
	Durable                             // the nodes have data directories
	DataLoss                            // the workload tolerates the loss of all entries
	RealTime                            // the cluster runs in real time; fake time stops while a mutex is contended
	Partitions                          // a workload uses a partitioned map
	Outages                             // a workload checks what a node does without a leader
	LimitedLinks                        // Bandwidth
	Commits                             // a workload is a [workload.Committer]
	LongOutages                         // the workloads are cheap enough to run for minutes
	Watchers                            // the only workload checks Watch
	Deploys                             // SetRelease
)

// DeadTimeout is the clusters' dead member timeout. It is short, so that many runs exercise it.
const DeadTimeout = 3 * time.Second

// Cluster is a cluster that supports fault injection.
type Cluster interface {
	workload.Cluster
	// Can reports whether the cluster supports all of the capabilities.
	Can(Capability) bool
	// CutOneWay cuts one direction of a link. Heal restores all links.
	CutOneWay(from, to string)
	Heal()
	// Delay delays all data between two nodes, in addition to the usual latency.
	Delay(a, b string, d time.Duration)
	// Bandwidth returns the bytes per second that each node can send, and receive.
	Bandwidth() int
	// Reset resets the connections between two nodes.
	Reset(a, b string)
	// Kill terminates a node like SIGKILL. Stop and Leave end it with Cache.Close and Cache.Leave, and return their
	// errors.
	Kill(node string)
	Stop(node string) error
	Leave(node string) error
	// Start starts a node that has been killed or stopped, or a new one.
	Start(node string)
	// SetRelease sets the release of the processes that start from now on. The first is 0.
	SetRelease(number int)
	// Address returns the address of a node.
	Address(node string) string
	// Skew sets the offset of a node's wall clock, and Drift sets its clock rate.
	Skew(node string, d time.Duration)
	Drift(node string, rate float64)
	// Jump moves a node's clock forward, as if the node had been suspended.
	Jump(node string, d time.Duration)
	// Lose drops a fraction of the packets in one direction.
	Lose(from, to string, fraction float64)
	// Pause stops all goroutines of a node, as SIGSTOP does.
	Pause(node string)
	Resume(node string)
	// Fill fills a node's disk, and Free undoes that.
	Fill(node string)
	Free(node string)
	// CutPower kills all nodes. Their disks lose everything that was not synced.
	CutPower()
	// SetFailpoint arms a failpoint, replacing the previous one. The zero value disarms it.
	SetFailpoint(Failpoint)
}

// ErrNotRunning is the error of Stop and Leave for a node without a process.
var ErrNotRunning = errors.New("the node is not running")

// loggedCluster is a [Cluster] that records the faults of its nodes, links and clocks.
type loggedCluster struct {
	Cluster
	log        *workload.FaultLog
	failpoints int // the number of calls of SetFailpoint
}

func (c *loggedCluster) SetFailpoint(fp Failpoint) {
	c.failpoints++
	if fp.Node != "" && fp.Action == Halt {
		c.log.Impair(fp.Node)
	}
	c.Cluster.SetFailpoint(fp)
}

func (c *loggedCluster) CutOneWay(from, to string) {
	c.log.Cut(from, to)
	c.Cluster.CutOneWay(from, to)
}

func (c *loggedCluster) Heal() {
	c.Cluster.Heal()
	c.log.Heal()
}

func (c *loggedCluster) Reset(a, b string) {
	c.Cluster.Reset(a, b)
	c.log.Reset(a, b)
}

func (c *loggedCluster) Delay(a, b string, d time.Duration) {
	if d >= MaxDelay {
		c.log.Impair(a, b)
	}
	c.Cluster.Delay(a, b, d)
}

func (c *loggedCluster) Lose(from, to string, fraction float64) {
	c.log.Impair(from, to)
	c.Cluster.Lose(from, to, fraction)
}

func (c *loggedCluster) Pause(node string) {
	c.log.Impair(node)
	c.Cluster.Pause(node)
}

func (c *loggedCluster) Fill(node string) {
	c.log.Erase(node, time.Now())
	c.Cluster.Fill(node)
}

func (c *loggedCluster) CutPower() {
	for _, node := range c.Names() {
		c.recordExit(node, time.Now())
	}
	c.Cluster.CutPower()
}

func (c *loggedCluster) Kill(node string) {
	c.recordExit(node, time.Now())
	c.Cluster.Kill(node)
}

func (c *loggedCluster) Stop(node string) error {
	c.recordExit(node, time.Now())
	return c.Cluster.Stop(node)
}

func (c *loggedCluster) Leave(node string) error {
	c.log.Erase(node, time.Now())
	return c.Cluster.Leave(node)
}

func (c *loggedCluster) recordExit(node string, from time.Time) {
	returnsWithData := c.Can(Durable) && node != extraNode
	if returnsWithData {
		c.log.Impair(node)
	} else {
		c.log.Erase(node, from)
	}
}

func (c *loggedCluster) Jump(node string, d time.Duration) {
	c.log.Jump(d)
	c.Cluster.Jump(node, d)
}

// Unsupported provides no-op implementations of the optional methods of [Cluster].
type Unsupported struct{}

// Jump implements [Cluster].
func (Unsupported) Jump(string, time.Duration) {}

// SetRelease implements [Cluster].
func (Unsupported) SetRelease(int) {}

// Bandwidth implements [Cluster].
func (Unsupported) Bandwidth() int { return 0 }

// Lose implements [Cluster].
func (Unsupported) Lose(string, string, float64) {}

// Pause implements [Cluster].
func (Unsupported) Pause(string) {}

// Resume implements [Cluster].
func (Unsupported) Resume(string) {}

// Fill implements [Cluster].
func (Unsupported) Fill(string) {}

// Free implements [Cluster].
func (Unsupported) Free(string) {}

// CutPower implements [Cluster].
func (Unsupported) CutPower() {}

// Failpoint is a fault at a named point in imdgo's code; see package internal/failpoint.
type Failpoint struct {
	Point    string // name of the failpoint; empty disarms
	Node     string // empty matches any node
	Action   Action
	Duration time.Duration // how long to halt, or to wait before the step is repeated
	// Always makes the failpoint fire every time until it is replaced, instead of once.
	Always bool
	// Hit receives the name of the node that fired, in a non-blocking send.
	Hit chan string
}

// Action is what a [Failpoint] does when it fires.
type Action uint8

// The actions at a failpoint.
const (
	Halt   Action = iota // block the goroutine for a time
	Die                  // kill the process
	Repeat               // repeat the step
)
