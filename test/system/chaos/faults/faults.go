// Package faults disturbs a cluster.
//
// To add a fault, add it to the list all in list.go. Its begin breaks something, and returns a
// function that repairs it. If not every cluster can do that, name the [Ability] that it takes.
package faults

import (
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/workload"
)

// Ability is something that not every cluster can do.
type Ability uint16

// The abilities.
const (
	Network    Ability = 1 << iota // CutOneWay, Heal, Delay and Reset
	Packets                        // Lose
	Clocks                         // Skew and Drift
	Jumps                          // Jump
	Pauses                         // Pause and Resume
	Disks                          // Fill, Free and CutPower
	Durable                        // the nodes have data directories
	Amnesia                        // the clients expect that the cluster loses all entries
	RealTime                       // time passes while a goroutine waits for a mutex
	Partitions                     // the clients use a partitioned map
	Outages                        // the clients check what a node does without a leader
)

// DeadTimeout is the time after which the clusters remove a dead member. It is short, so that many
// runs need it.
const DeadTimeout = 3 * time.Second

// Cluster is a cluster that can be disturbed.
type Cluster interface {
	workload.Cluster
	// Can reports whether the cluster has some abilities.
	Can(Ability) bool
	// CutOneWay cuts one direction of a link, Heal ends all cuts.
	CutOneWay(from, to string)
	Heal()
	// Delay delays all data between two nodes, in addition to the usual latency.
	Delay(a, b string, d time.Duration)
	// Reset resets the connections between two nodes.
	Reset(a, b string)
	// Kill ends a node as SIGKILL does, Stop in good order. Leave also removes the node from the
	// cluster, if that takes less than half a minute.
	Kill(node string)
	Stop(node string)
	Leave(node string) (left bool)
	// Start starts a node that has been killed or stopped, or a new one.
	Start(node string)
	// Address returns the address of a node.
	Address(node string) string
	// Skew sets the error of a node's wall clock, Drift the rate of its clock.
	Skew(node string, d time.Duration)
	Drift(node string, rate float64)
	// Jump moves a node's clock forward, as if the node had been suspended.
	Jump(node string, d time.Duration)
	// Lose loses a share of the packets in one direction.
	Lose(from, to string, share float64)
	// Pause stops all goroutines of a node, as SIGSTOP does.
	Pause(node string)
	Resume(node string)
	// Fill fills the disk of a node, Free frees it.
	Fill(node string)
	Free(node string)
	// CutPower kills all nodes. Their disks lose everything that was not synced.
	CutPower()
	// Aim breaks the next node that reaches a point in the code.
	Aim(Aim)
}

// Unable has the methods for which a cluster lacks the ability.
type Unable struct{}

// Jump implements [Cluster].
func (Unable) Jump(string, time.Duration) {}

// Lose implements [Cluster].
func (Unable) Lose(string, string, float64) {}

// Pause implements [Cluster].
func (Unable) Pause(string) {}

// Resume implements [Cluster].
func (Unable) Resume(string) {}

// Fill implements [Cluster].
func (Unable) Fill(string) {}

// Free implements [Cluster].
func (Unable) Free(string) {}

// CutPower implements [Cluster].
func (Unable) CutPower() {}

// Aim is a fault at a named point in the code of imdgo, see the package internal/failpoint.
type Aim struct {
	Point  string
	Node   string // empty: any node
	Action Action
	For    time.Duration // how long to halt, or to wait before the step is repeated
	// Always means that the node is broken each time, until the next Aim.
	Always bool
	// Hit gets the name of the node, if there is room.
	Hit chan string
}

// Action is the way in which a node is broken at a point.
type Action uint8

// The actions.
const (
	Halt   Action = iota // the goroutine that has reached the point stops for a time
	Die                  // the process is killed
	Repeat               // the step is repeated
)
