//go:build unix

package process

import (
	"syscall"
	"testing"
	"time"
)

// suspend pauses the processes for d, as if their machines were suspended.
func suspend(t *testing.T, nodes []*process, d time.Duration) {
	t.Helper()
	for _, signal := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGCONT} {
		for _, p := range nodes {
			if err := p.child.Cmd.Process.Signal(signal); err != nil {
				t.Fatal(err)
			}
		}
		if signal == syscall.SIGSTOP {
			time.Sleep(d)
		}
	}
}
