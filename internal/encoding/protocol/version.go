// Package protocol defines the protocol version, which lets different releases of imdgo run in one cluster. A
// version fixes every format and every rule of the state machine. A release reads and writes all versions from
// First to Newest. See docs/design/protocol-versions.md.
//
// It also defines [LogPosition], which all layers share.
package protocol

import (
	"errors"
	"fmt"
)

const (
	// First is the protocol version of release 1.0. It is not 0, which marks a version as unknown or unset.
	First = 1
	// latest is the protocol version of this release.
	latest = First
	// Trial simulates a future release, with one more operation and a different entry cost. Only tests with
	// the build tag nextversion use it.
	Trial = latest + 1
)

// ErrNewer is returned for data that only a newer release can read. The data is not corrupt.
var ErrNewer = errors.New("written by a newer release of imdgo: run that release on this instance too")

// Check returns an error that wraps [ErrNewer] if version is above Newest.
func Check(version uint8) error {
	if version <= Newest {
		return nil
	}
	return fmt.Errorf("data has protocol version %d, but this release reads versions %d to %d; %w",
		version, First, Newest, ErrNewer)
}

// Common returns the highest version that this node shares with a node whose highest version is other.
func Common(other uint8) uint8 { return min(max(other, First), Newest) }
