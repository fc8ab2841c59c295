package transport

import (
	"errors"
	"fmt"
)

// Rejection is the acceptor's reason for rejecting a connection, or Admitted.
type Rejection uint8

// The reasons. Their numbers are part of the protocol: append new ones, and never reorder or reuse
// them.
const (
	Admitted       Rejection = 0
	WrongVersion   Rejection = 1 // the nodes have no version of this protocol in common
	WrongName      Rejection = 2 // the node's cluster has another name, see Config.ClusterName
	Busy           Rejection = 3 // the node has reached its connection limit: try again later
	NotReady       Rejection = 4 // the node is closing, or about to begin another incarnation
	UnknownPurpose Rejection = 5 // the node does not know this purpose
	OneSidedTLS    Rejection = 6 // only one of the two nodes uses TLS
)

// String returns the reason as text.
func (r Rejection) String() string {
	switch r {
	case Admitted:
		return "admitted"
	case WrongVersion:
		return "no common protocol version"
	case WrongName:
		return "wrong cluster name"
	case Busy:
		return "busy"
	case NotReady:
		return "not ready"
	case UnknownPurpose:
		return "unknown purpose"
	case OneSidedTLS:
		return "only one of the two nodes uses TLS"
	}
	return fmt.Sprintf("rejection %d", uint8(r)) // from a newer version
}

// errOneSided is the error of a connection between a node with TLS and a node without.
var errOneSided = errors.New(OneSidedTLS.String() + ": set WithSecret or WithTLS on both")

// RejectedError is returned if the node at Addr rejected a connection. The node has not processed
// any request from that connection.
type RejectedError struct {
	Addr   string
	Reason Rejection

	cluster string // of the other node, if the reason is WrongName
}

// Error returns the address and the reason.
func (e *RejectedError) Error() string {
	return fmt.Sprintf("transport: %s rejected the connection: %v", e.Addr, e.Reason)
}
