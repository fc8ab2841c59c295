package kv

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/config"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/checkin"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
	"github.com/inelpandzic/imdgo/internal/kv/registry"
	"github.com/inelpandzic/imdgo/internal/kv/watch"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/relay"
	"github.com/inelpandzic/imdgo/internal/telemetry/logqueue"
)

// Engine holds the state that all maps of a node share.
type Engine struct {
	Config     *config.Config
	Log        hclog.Logger
	LogLimiter logqueue.Limiter
	Counters   CounterSet
	Observer   Observer // must be set before the first call of Shared.Observe or InvalidateTags
	// IsNested reports whether a call is made by a load function. It must be set before any GetOrLoad or AroundCommit.
	IsNested func(context.Context) bool

	updates  updates
	renewals renewals
	decoding decodingMeter
	writes   runningWrites

	repeats          repeatQueue
	undecidedRepeats repeatQueue // those that are due, but wait for the node to catch up

	hasNoEvictionMap  atomic.Bool
	hasTaggedSessions atomic.Bool // it has opened a map with NoEviction and TagsFunc
	untaggedMaps      sync.Map    // the names of the maps that it has opened with NoEviction, but no TagsFunc

	checkOutOnce sync.Once // a second Close must not stop the node during the check-out

	// Start sets the fields below.
	node          *node.Node
	registry      *registry.Client
	invalidations *invalidation.Queue
	watchers      *watch.Registry
	checkIns      *checkin.Client // nil if no invalidation can be lost
	watermarks    *checkin.Watermarks
	reloads       checkin.Reporter
	client        *relay.Client // nil unless the cache is in client mode

	numKeyTags atomic.Int64 // the tags of the running calls of Map.InvalidateKeyTags
	numWaiting atomic.Int64 // the calls that wait for the other members, or are about to
	closed     atomic.Bool
	goroutines panics.Group    // all background work of the maps
	closing    context.Context // canceled when the cache closes
	cancel     context.CancelFunc
}

// NewEngine returns an engine without a node. The caller must call Start.
func NewEngine(cfg *config.Config) *Engine {
	eng := &Engine{Config: cfg}
	eng.goroutines.Fail = eng.Fail
	eng.closing, eng.cancel = context.WithCancel(context.Background())
	eng.writes.closing, eng.writes.startClose = context.WithCancel(context.Background())
	return eng
}

// Start starts the node, which the engine stops when it is closed. After an error, the listener is closed.
func (eng *Engine) Start(cfg node.Config) (*node.Node, error) {
	n, err := node.New(cfg)
	if err != nil {
		if cfg.Listener != nil {
			err = errors.Join(err, ignoreClosed(cfg.Listener.Close()))
		}
		return nil, errs.Wrap("starting imdgo", "", err)
	}
	eng.attach(n, cfg.Logger)
	eng.warnIfUnitless("", "WithDefaultTTL", eng.Config.DefaultTTL)
	eng.Go(func() { eng.registry.Run(eng.closing) })
	if cfg.Listener != nil || cfg.DataDir != "" { // otherwise the entries do not outlive their only writer
		eng.startCheckIns()
	} else {
		n.StartServing(n.Process())
	}
	n.HandleClients(eng.serveClient)
	return n, nil
}

// attach creates the parts of the engine that depend on its node.
func (eng *Engine) attach(n *node.Node, log hclog.Logger) {
	eng.Log = log
	eng.node = n
	eng.invalidations = invalidation.NewQueue(invalidation.Config{
		Node:       n,
		Cluster:    remover{n, &eng.Counters},
		Memory:     pendingMemory{n},
		Sessions:   eng.findTaggedSessions,
		Goroutines: &eng.goroutines,
		Closing:    eng.closing,
		Timeout:    eng.Config.Timeout,
		Log:        eng.Log,
		LogLimiter: &eng.LogLimiter,
	})
	n.MetadataState().Local.OnShrink(eng.invalidations.Shrink)
	eng.watchers = &watch.Registry{Closing: eng.closing, Start: eng.Go, Readable: eng.checkServing,
		IsExpired: n.Expired, Outage: n.Outage, Fail: eng.Fail}
	eng.registry = registry.NewClient(n, &registryReplicas{n}, n.MetadataState().Registry, eng.Log, &eng.LogLimiter)
	eng.watermarks = &checkin.Watermarks{Node: n, Closing: eng.closing, Go: eng.Go}
}

// orClosed replaces the error of a read with ErrClosed if the cache has closed meanwhile. Close ends such a read only
// after the check-out, so it may fail for another reason first.
func (eng *Engine) orClosed(err error) error {
	if err != nil && eng.closed.Load() && !errors.Is(err, errs.ErrClosed) {
		return errs.ErrClosed
	}
	return err
}

// PendingInvalidations returns the number of this node's invalidations that it has not yet seen applied,
// and the age of the oldest.
func (eng *Engine) PendingInvalidations() (n int, age time.Duration) {
	return eng.invalidations.Pending()
}

// Go calls f in a goroutine that Close waits for. It returns false if the cache is closing.
func (eng *Engine) Go(f func()) bool { return eng.goroutines.Go(f) }

// Reuse is [Engine.Go] with [panics.Group.Reuse].
func (eng *Engine) Reuse(f func()) bool { return eng.goroutines.Reuse(f) }

// Closing returns a context that is canceled when the cache closes.
func (eng *Engine) Closing() context.Context { return eng.closing }

// Fail stops the node after a panic in this package.
func (eng *Engine) Fail(err error) { eng.node.Fail(err) }

// IsClosed reports whether the cache is closed.
func (eng *Engine) IsClosed() bool { return eng.closed.Load() }

// Err returns an error if the cache is closed or the node failed.
func (eng *Engine) Err() error {
	if eng.closed.Load() {
		return errs.ErrClosed
	}
	return eng.node.Failure()
}

// failOnPanic stops the node if recovered, the result of recover, is not nil. It reports whether it did.
func (eng *Engine) failOnPanic(recovered any) bool {
	if recovered != nil {
		eng.Fail(panics.New(recovered))
	}
	return recovered != nil
}

// CheckUsable returns an error if the cache is closed, the node failed, or ctx is done.
func (eng *Engine) CheckUsable(ctx context.Context) error {
	if err := eng.Err(); err != nil || ctx.Err() == nil {
		return err
	}
	return errs.WithContext(ctx, errs.ErrTimeout)
}

// WithTimeout applies the cache's timeout to ctx, unless ctx already has a deadline.
func (eng *Engine) WithTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, eng.Config.Timeout)
}

func ignoreClosed(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}
