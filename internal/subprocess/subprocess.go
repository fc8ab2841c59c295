// Package subprocess runs the nodes of a cluster as child processes, and calls them with net/rpc over their standard
// input and output. The demo, the tests, the chaos harness and the benchmarks use it.
package subprocess

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"
)

// Command returns a command that runs the current executable, with env added to the environment. The child
// exits with its parent.
func Command(env []string, args ...string) *exec.Cmd {
	program, err := os.Executable()
	cmd := exec.Command(program, args...)
	if err != nil {
		cmd.Err = err
	}
	cmd.Env = append(os.Environ(), env...)
	KillOnParentExit(cmd)
	return cmd
}

// usedAddrs holds the addresses that FreeAddrs has tried.
var usedAddrs sync.Map

// FreeAddrs returns n loopback addresses with free ports, none of which it has returned before. The ports are below
// the ephemeral range, which starts at 32768, so that no outgoing connection takes one while its process restarts.
func FreeAddrs(n int) ([]string, error) {
	var addrs []string
	var lastErr error
	for tries := 0; len(addrs) < n; tries++ {
		if tries == 100*n {
			return nil, fmt.Errorf("finding %d free ports: %w", n, lastErr)
		}
		addr := fmt.Sprintf("127.0.0.1:%d", 10_000+rand.IntN(20_000))
		_, used := usedAddrs.LoadOrStore(addr, true)
		if used {
			continue
		}
		if err := checkFree(addr); err != nil {
			lastErr = err
			continue
		}
		addrs = append(addrs, addr)
	}
	return addrs, nil
}

// checkFree returns an error if a listener could not bind addr.
func checkFree(addr string) error {
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}
	if err := listener.Close(); err != nil {
		return err
	}
	// A child that was forked meanwhile keeps the listener open until its exec.
	conn, err := net.DialTimeout("tcp", addr, time.Second)
	if err == nil {
		return errors.Join(fmt.Errorf("%s still accepts connections", addr), conn.Close())
	}
	return nil
}

// Output collects a child's output. It is safe for concurrent use.
type Output struct {
	mu   sync.Mutex // guards text
	text strings.Builder
}

// Write implements io.Writer.
func (o *Output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Write(p)
}

// String returns the output so far.
func (o *Output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}
