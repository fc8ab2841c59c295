//go:build !unix

package process

import (
	"testing"
	"time"
)

// suspend does nothing: this system cannot suspend a process.
func suspend(*testing.T, []*process, time.Duration) {}
