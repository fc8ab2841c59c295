package suite

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"syscall"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/local"
	"github.com/inelpandzic/imdgo/bench/internal/node"
	"github.com/inelpandzic/imdgo/bench/internal/queries"
	"github.com/inelpandzic/imdgo/bench/internal/readthrough"
	"github.com/inelpandzic/imdgo/internal/subprocess"
)

// childEnv names the environment variable that holds the role of a child process.
const childEnv = "IMDGO_BENCH_CHILD"

// The roles of child processes.
const (
	nodeRole        = "node"
	cacheRole       = "cache"
	queriesRole     = "queries"
	readThroughRole = "readthrough"
)

// ServeIfChild returns only in the parent. A child serves calls until its standard input is closed, and cleans up.
func ServeIfChild() {
	nodeHost := new(node.Host)
	cacheHost := new(local.Host)
	hosts := map[string]any{nodeRole: nodeHost, cacheRole: cacheHost, queriesRole: queries.Host{},
		readThroughRole: new(readthrough.Host)}
	host, isChild := hosts[os.Getenv(childEnv)]
	if !isChild {
		return
	}
	err := subprocess.Serve(context.Background(), host)
	const shutdownTimeout = 3 * time.Second // some systems shut down very slowly
	time.AfterFunc(shutdownTimeout, func() { os.Exit(1) })
	if err := errors.Join(err, nodeHost.Close(), cacheHost.Close()); err != nil {
		log.Fatal(err)
	}
	os.Exit(0)
}

// stopTimeout is how long a child may take to stop the servers that it has started.
const stopTimeout = 5 * time.Second

// command returns the command of a child process for the system or cache with the given label.
func (r *Run) command(role, label string) *exec.Cmd {
	program := r.options.Program
	if label != baseName(label) {
		program = r.options.Before
	}
	cmd := exec.Command(program)
	cmd.Env = append(os.Environ(), childEnv+"="+role)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C reaches only the parent, which stops the child
	return cmd
}

// none is an argument or a result without content.
type none = struct{}

// call calls a method of a child's host.
func call[Result any](ctx context.Context, p *subprocess.Process, method string, args any) (Result, error) {
	var result, zero Result
	if err := p.Call(ctx, method, args, &result); err != nil {
		return zero, fmt.Errorf("%s: %w", method, err)
	}
	return result, nil
}
