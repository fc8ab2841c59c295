package transport

import (
	"errors"
	"fmt"
)

// Rejection is the status in a handshake reply: the reason why the connection was rejected, or Admitted.
type Rejection uint8

// These values are part of the wire protocol: append new ones, and never reorder or reuse them.
const (
	Admitted         Rejection = 0
	WrongVersion     Rejection = 1 // no common protocol version
	WrongClusterName Rejection = 2 // the cluster names differ; see Config.ClusterName
	Busy             Rejection = 3 // the connection limit is reached; retry later
	NotReady         Rejection = 4 // the node is closing, or currently has no Incarnation
	UnknownPurpose   Rejection = 5 // the node does not know the connection's Purpose
	TLSMismatch      Rejection = 6 // only one of the two nodes uses TLS
)

// String describes the reason.
func (r Rejection) String() string {
	switch r {
	case Admitted:
		return "admitted"
	case WrongVersion:
		return "no common protocol version"
	case WrongClusterName:
		return "cluster name mismatch"
	case Busy:
		return "busy"
	case NotReady:
		return "not ready"
	case UnknownPurpose:
		return "unknown connection type"
	case TLSMismatch:
		return "only one of the two nodes uses TLS"
	}
	return fmt.Sprintf("rejection %d", uint8(r)) // from a newer version
}

// errTLSMismatch is returned if only one side of a connection uses TLS.
var errTLSMismatch = errors.New(TLSMismatch.String() + ": set WithSecret or WithTLS on both")

// RejectedError is returned if the node at Addr rejected a connection. The node has not processed
// any request from that connection.
type RejectedError struct {
	Addr   string
	Reason Rejection

	cluster string // the remote cluster name, if Reason is WrongClusterName
}

// Error returns the address and the reason.
func (e *RejectedError) Error() string {
	return fmt.Sprintf("transport: %s rejected the connection: %v", e.Addr, e.Reason)
}

// IsMismatch reports whether a dial has failed because of the two nodes' secrets, certificates, cluster names or
// protocol versions.
func IsMismatch(err error) bool {
	if rejected, ok := errors.AsType[*RejectedError](err); ok {
		return rejected.Reason == WrongVersion || rejected.Reason == WrongClusterName
	}
	return isTLSRejection(err)
}
