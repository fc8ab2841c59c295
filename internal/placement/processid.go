package placement

import (
	"strings"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// A ProcessID identifies a holder of replicas. Replicas belong to a process, not to a node, because without a data
// directory they are lost when the process exits. The ID consists of the node's ID, a #, and the process's number:
//
//	10.0.0.1:6701/0123456789abcdef#fedcba9876543210
//
// The empty ProcessID means none. Like a [transport.NodeID], an ID from outside may be malformed.
type ProcessID string

// NewProcessID returns the ID of the process with the given number on a node. The number of a process with a data
// directory is the node's incarnation, so that the next process takes over its replicas.
func NewProcessID(node transport.NodeID, number transport.Incarnation) ProcessID {
	return ProcessID(string(node) + "#" + number.String())
}

// AnyProcess returns an ID without a number. It addresses a request to whichever process runs the node, and equals no
// voter's ID.
func AnyProcess(node transport.NodeID) ProcessID { return ProcessID(node) }

// Node returns the ID of the process's node.
func (id ProcessID) Node() transport.NodeID {
	node, _, _ := strings.Cut(string(id), "#")
	return transport.NodeID(node)
}

// IsDurable reports whether the process uses a data directory, so that its replicas survive a restart.
func (id ProcessID) IsDurable() bool {
	_, incarnation, err := id.Node().Split()
	return err == nil && strings.HasSuffix(string(id), "#"+incarnation.String())
}

// NodesOf returns the node of each process.
func NodesOf(processes []ProcessID) []transport.NodeID {
	nodes := make([]transport.NodeID, len(processes))
	for i, id := range processes {
		nodes[i] = id.Node()
	}
	return nodes
}
