package subprocess

import (
	"context"
	"errors"
	"io"
	"net/rpc"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"time"
)

// service is the net/rpc name of a child's receiver.
const service = "Node"

// A Process is a running child. It is safe for concurrent use.
type Process struct {
	Cmd    *exec.Cmd
	Client *rpc.Client // on the child's standard input and output
	wait   func() error
}

// Start starts cmd, and connects to its standard input and output.
func Start(cmd *exec.Cmd) (*Process, error) { return StartWith(cmd, (*exec.Cmd).Start) }

// StartWith is like [Start], but leaves it to start to call cmd.Start, for example in a network namespace.
func StartWith(cmd *exec.Cmd, start func(*exec.Cmd) error) (*Process, error) {
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	release, err := startOnOwnThread(cmd, start)
	if err != nil {
		return nil, err
	}
	wait := func() error {
		defer release()
		return cmd.Wait()
	}
	client := rpc.NewClient(struct {
		io.Reader
		io.WriteCloser
	}{out, in})
	return &Process{Cmd: cmd, Client: client, wait: sync.OnceValue(wait)}, nil
}

// startOnOwnThread calls start on a thread that no other goroutine can use until release is called. Linux kills a child
// when the thread that has started it exits, and any goroutine that enters a network namespace ends its thread.
func startOnOwnThread(cmd *exec.Cmd, start func(*exec.Cmd) error) (release func(), err error) {
	started := make(chan error)
	released := make(chan struct{})
	go func() {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := start(cmd)
		started <- err
		if err == nil {
			<-released
		}
	}()
	return func() { close(released) }, <-started
}

// Go starts a call to a method of the receiver that the child has passed to [Serve]. A nil result discards the reply.
func (p *Process) Go(method string, args, result any) *rpc.Call {
	return p.Client.Go(service+"."+method, args, result, make(chan *rpc.Call, 1))
}

// Call is like [Process.Go], but waits for the reply. If ctx is done first, the reply may still be written to result.
func (p *Process) Call(ctx context.Context, method string, args, result any) error {
	call := p.Go(method, args, result)
	select {
	case <-call.Done:
		return call.Error
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Wait is like [exec.Cmd.Wait], but may be called more than once.
func (p *Process) Wait() error { return p.wait() }

// Kill kills the child, as with SIGKILL, and waits for it to exit.
func (p *Process) Kill() {
	_ = p.Cmd.Process.Kill() // fails only if the process has already exited
	_ = p.Wait()             // the error only reports the signal
}

// Stop closes the child's standard input, and waits for it to exit. It kills the child after timeout.
func (p *Process) Stop(timeout time.Duration) {
	kill := time.AfterFunc(timeout, p.Kill)
	defer kill.Stop()
	_ = p.Client.Close() // on failure, the timeout applies
	_ = p.Wait()         // callers that need the status call Wait
}

var errNotRPC = errors.New("standard input is not a net/rpc connection")

// Serve is a child's main loop. It serves the parent's calls to the methods of receiver, by the rules of net/rpc,
// until ctx is done or standard input is closed. It does not wait for pending calls.
func Serve(ctx context.Context, receiver any) error {
	server := rpc.NewServer()
	if err := server.RegisterName(service, receiver); err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	conn := stdio{os.Stdout, stop}
	os.Stdout = os.Stderr // other output would corrupt the replies
	go func() {
		server.ServeConn(conn)
		stop(errNotRPC)
	}()
	<-ctx.Done()
	if errors.Is(context.Cause(ctx), errNotRPC) {
		return errNotRPC
	}
	return nil
}

// stdio is the connection to the parent.
type stdio struct {
	io.WriteCloser
	stop context.CancelCauseFunc
}

// Read stops Serve when standard input is closed. Package rpc would first wait for pending calls.
func (s stdio) Read(p []byte) (int, error) {
	n, err := os.Stdin.Read(p)
	if err != nil {
		s.stop(err)
	}
	return n, err
}
