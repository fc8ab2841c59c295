package demo

import (
	"context"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/subprocess"
)

// restartDelay is how long a killed process stays down, so that the user can watch the cluster run without
// it.
const restartDelay = 20 * time.Second

// stopTimeout is how long a process may take to exit before it is killed.
const stopTimeout = 10 * time.Second

// RunConsole runs a cluster of three processes, and serves their consoles, until ctx is done.
func RunConsole(ctx context.Context, out io.Writer) error {
	loopback, err := subprocess.FreeAddrs(len(shopMembers))
	if err != nil {
		return err
	}
	consoles, err := consoleAddrs()
	if err != nil {
		return err
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	for i, name := range shopMembers {
		running.Go(func() { supervise(ctx, out, append([]string{ShopCommand, name, consoles[i]}, loopback...)) })
	}
	if err := awaitListener(ctx, consoles[0]); err != nil {
		return err
	}
	fmt.Fprintf(out, "\nOpen http://%s in a browser to see the cluster. Ctrl+C stops the demo.\nKill one of the "+
		"processes above with kill -9, and watch. The demo restarts it after %v.\n", consoles[0],
		restartDelay)
	<-ctx.Done()
	return nil
}

// consoleAddrs returns the conventional console address and the next two ports, or free ports if any of
// those is in use.
func consoleAddrs() ([]string, error) {
	addrs := []string{"localhost:6801", "localhost:6802", "localhost:6803"}
	for _, addr := range addrs {
		listener, err := net.Listen("tcp", addr)
		if err != nil {
			return subprocess.FreeAddrs(len(addrs))
		}
		_ = listener.Close()
	}
	return addrs, nil
}

// awaitListener waits until addr accepts connections.
func awaitListener(ctx context.Context, addr string) error {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	for {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err == nil {
			return conn.Close()
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("waiting for the console at %s: %w", addr, err)
		case <-time.After(pollInterval):
		}
	}
}

// supervise runs a process, and restarts it whenever it exits, until ctx is done.
func supervise(ctx context.Context, out io.Writer, args []string) {
	for {
		p, err := subprocess.Start(childCommand(args))
		if err != nil {
			fmt.Fprintf(out, "%s cannot start: %v\n", args[1], err)
			return
		}
		fmt.Fprintf(out, "%s is process %d, with a console at http://%s\n", args[1], p.Cmd.Process.Pid, args[2])
		release := context.AfterFunc(ctx, func() { p.Stop(stopTimeout) })
		reason := p.Wait()
		release()
		if ctx.Err() != nil {
			return
		}
		fmt.Fprintf(out, "%s exited (%v). It restarts in %v.\n", args[1], reason, restartDelay)
		select {
		case <-ctx.Done():
			return
		case <-time.After(restartDelay):
		}
	}
}
