// Package protocol has the number that lets releases of imdgo run in one cluster. A level fixes every
// format, and every rule of the state machine. A release reads and writes all levels from First to
// Newest. See docs/design/levels.md.
package protocol

import (
	"errors"
	"fmt"
)

const (
	// First is the level of v1.0. Development versions have used 1 and 2.
	First = 3
	// latest is the level of this release.
	latest = First
	// Trial stands for the level of a future release. Only tests with the build tag nextlevel have
	// it. It has one more operation, and another cost of entries.
	Trial = latest + 1
)

// ErrNewer is returned for data that only a later release can read. The data is not damaged.
var ErrNewer = errors.New("a later release of imdgo has written it: start that release here as well")

// Check returns an error that wraps [ErrNewer] if a level is above Newest.
func Check(level uint8) error {
	if level <= Newest {
		return nil
	}
	return fmt.Errorf("it has level %d, and this release reads levels %d to %d; %w", level, First, Newest, ErrNewer)
}

// Common returns the highest level that this node shares with a node that reads up to a level.
func Common(other uint8) uint8 { return min(max(other, First), Newest) }
