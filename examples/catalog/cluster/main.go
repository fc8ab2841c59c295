// Command cluster builds the service in the current directory, and runs three instances of it until it is
// interrupted. It stands in for Kubernetes or systemd; a real service does not need it.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	restartDelay = 3 * time.Second
	stopTimeout  = 45 * time.Second
)

const instructions = `
Ready. In another terminal, try:

  curl %[1]s/products/tea   # loads it from the database
  curl %[2]s/products/tea   # another instance has it in memory
  curl %[3]s/products/tea -X PUT -d '{"name": "Darjeeling", "cents": 990}'
  curl %[2]s/products/tea   # every instance returns the new price immediately

Change the price from a command. If you have set DATABASE_URL, export it in that terminal too.

  (cd %[4]q && CACHE_SECRET=%[5]s \
    ./catalog -members %[6]s set-price tea 890)

Kill one of the processes above with kill -9, and the others continue. Ctrl+C stops them all.

`

var (
	httpPort = flag.Int("http", 8081, "the first of three `port`s for HTTP")
	nodePort = flag.Int("node", 6701, "the first of three `port`s for the cache")
)

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	dir, err := os.MkdirTemp("", "catalog") // holds the program, and the SQLite file
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	program, err := build(ctx, dir)
	if ctx.Err() != nil {
		return nil
	}
	if err != nil {
		return err
	}

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	servers := addresses(*httpPort)
	nodes := addresses(*nodePort)
	members := strings.Join(nodes, ",")
	secret := rand.Text() + rand.Text()
	errs := make([]error, len(servers))
	var running sync.WaitGroup
	for i, server := range servers {
		in := instance{program, server, nodes[i], members, secret}
		running.Go(func() {
			errs[i] = in.supervise(ctx)
			stop()
		})
	}
	if awaitReady(ctx, servers) {
		fmt.Printf(instructions, servers[0], servers[1], servers[2], dir, secret, members)
	}
	running.Wait()
	return errors.Join(errs...)
}

// build compiles the service into dir, and returns the path of the program.
func build(ctx context.Context, dir string) (string, error) {
	program := filepath.Join(dir, "catalog")
	if runtime.GOOS == "windows" {
		program += ".exe"
	}
	fmt.Println("Building the service. The first time, that can take a few minutes.")
	cmd := exec.CommandContext(ctx, "go", "build", "-buildvcs=false", "-o", program, ".")
	cmd.Stderr = os.Stderr
	built := make(chan error, 1)
	go func() { built <- cmd.Run() }()
	for start := time.Now(); ; {
		select {
		case err := <-built:
			return program, err
		case <-time.After(5 * time.Second):
			fmt.Printf("Still building after %v.\n", time.Since(start).Round(time.Second))
		}
	}
}

func addresses(firstPort int) []string {
	var addrs []string
	for i := range 3 {
		addrs = append(addrs, fmt.Sprintf("127.0.0.1:%d", firstPort+i))
	}
	return addrs
}

// awaitReady reports whether all servers passed their startup probe before ctx was done.
func awaitReady(ctx context.Context, servers []string) bool {
	client := &http.Client{Timeout: 5 * time.Second}
	for len(servers) > 0 && ctx.Err() == nil {
		resp, err := client.Get("http://" + servers[0] + "/startupz")
		if err == nil {
			_ = resp.Body.Close() // only the status matters
		}
		if err == nil && resp.StatusCode == http.StatusOK {
			servers = servers[1:]
		} else {
			time.Sleep(100 * time.Millisecond)
		}
	}
	return ctx.Err() == nil
}

// instance is the configuration of one process.
type instance struct {
	program, server, node, members, secret string
}

// supervise runs the instance until ctx is done or the instance fails. It restarts one that the user has stopped.
func (in instance) supervise(ctx context.Context) error {
	for ctx.Err() == nil {
		cmd := exec.CommandContext(ctx, in.program, "-http", in.server, "-node", in.node, "-members", in.members)
		cmd.Dir = filepath.Dir(in.program)
		cmd.Env = append(os.Environ(), "CACHE_SECRET="+in.secret)
		cmd.Stderr = os.Stderr
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
		cmd.WaitDelay = stopTimeout
		if err := cmd.Start(); err != nil {
			return err
		}
		fmt.Printf("%s is process %d.\n", in.server, cmd.Process.Pid)
		err := cmd.Wait()
		if cmd.ProcessState.ExitCode() > 0 {
			return fmt.Errorf("%s failed: %w", in.server, err)
		}
		fmt.Printf("%s has stopped (%v).\n", in.server, cmd.ProcessState)
		select {
		case <-ctx.Done():
		case <-time.After(restartDelay):
		}
	}
	return nil
}
