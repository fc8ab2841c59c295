package processes

import (
	"context"
	"encoding/json"
	"log/slog"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/subprocess"
	"github.com/inelpandzic/imdgo/test/system/chaos/call"
	"github.com/inelpandzic/imdgo/test/system/chaos/faults"
)

// nodeConfig configures a node's process.
type nodeConfig struct {
	Members []string
	Address string
	Budget  int64
	Dir     string      // the data directory, if any
	Clock   *ClockError // nil means the system clock
}

// ClockError describes how a node's clock deviates from the system clock.
type ClockError struct {
	Skew time.Duration // offset of the wall clock
	Rate float64       // speed of the clock; 1 is exact
}

// secret is the cluster secret. It protects nothing, but a node without a secret listens only on the
// loopback interface.
const secret = "the secret of all clusters of the fault harness"

// RunNode runs one node, and serves calls from standard input until EOF. config comes from the [Cluster]
// that started the process.
func RunNode(config string) error {
	var cfg nodeConfig
	if err := json.Unmarshal([]byte(config), &cfg); err != nil {
		return err
	}
	opts := []imdgo.Option{imdgo.WithMembers(cfg.Members...), imdgo.WithBindAddr(cfg.Address), imdgo.WithSecret(secret),
		imdgo.WithDataDir(cfg.Dir), imdgo.WithMemoryBytes(cfg.Budget), imdgo.WithDeadMemberTimeout(faults.DeadTimeout),
		imdgo.WithLogger(slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})).With(
			"node", cfg.Address))}
	n := &Node{clock: imdgotest.NewClock()}
	if cfg.Clock != nil {
		_ = n.SetClock(*cfg.Clock, nil)
		opts = append(opts, imdgo.WithClock(n.clock.Node(self)))
	}
	failpoint.SetHook(n.onFailpoint)
	var err error
	n.cache, err = imdgo.New(opts...)
	if err != nil {
		return err
	}
	n.caller = call.NewCaller(n.cache)
	n.caller.ClientOptions = opts
	if err := subprocess.Serve(context.Background(), n); err != nil {
		return err
	}
	return n.cache.Close()
}

// self is the name of this node's clock.
const self = "self"

// Node is the net/rpc service of the node in this process.
type Node struct {
	cache     *imdgo.Cache
	caller    *call.Caller
	clock     *imdgotest.Clock
	failpoint atomic.Pointer[armedFailpoint]
}

// armedFailpoint is a failpoint that waits for the node to reach it.
type armedFailpoint struct {
	SequencedFailpoint
	hit      chan struct{} // closed when it fires
	replaced chan struct{} // closed when another failpoint replaces it
}

// SequencedFailpoint is a failpoint with a sequence number, because RPCs may be reordered. It is exported
// because package rpc silently skips methods with unexported argument types.
type SequencedFailpoint struct {
	faults.Failpoint
	Seq uint64
}

// Do performs req on this node.
func (n *Node) Do(req *call.Call, a *call.Result) error {
	*a = n.caller.Do(req)
	return nil
}

// SetClock sets the skew and the rate of the node's clock.
func (n *Node) SetClock(e ClockError, _ *bool) error {
	n.clock.Skew(self, e.Skew)
	n.clock.Drift(self, e.Rate)
	return nil
}

// Leave makes the node leave the cluster.
func (n *Node) Leave(timeout time.Duration, _ *bool) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return n.cache.Leave(ctx)
}

// Close shuts the node down gracefully.
func (n *Node) Close(bool, *bool) error { return n.cache.Close() }

// SetFailpoint arms a failpoint, and waits until it fires or is replaced. It reports whether it fired.
func (n *Node) SetFailpoint(f SequencedFailpoint, hit *bool) error {
	a := &armedFailpoint{f, make(chan struct{}), make(chan struct{})}
	for {
		old := n.failpoint.Load()
		if old != nil && old.Seq > f.Seq {
			return nil
		}
		if n.failpoint.CompareAndSwap(old, a) {
			if old != nil {
				close(old.replaced)
			}
			break
		}
	}
	if f.Point == "" {
		return nil
	}
	select {
	case <-a.hit:
		*hit = true
	case <-a.replaced:
	}
	return nil
}

// onFailpoint is the failpoint hook.
func (n *Node) onFailpoint(point string, _ any) (again bool) {
	a := n.failpoint.Load()
	if a == nil || a.Point != point {
		return false
	}
	if a.Always {
		time.Sleep(a.Duration)
		return a.Action == faults.Repeat
	}
	if !n.failpoint.CompareAndSwap(a, &armedFailpoint{SequencedFailpoint{Seq: a.Seq}, nil, make(chan struct{})}) {
		return false
	}
	if a.Action == faults.Die {
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
		select {}
	}
	close(a.hit)
	time.Sleep(a.Duration)
	return a.Action == faults.Repeat
}
