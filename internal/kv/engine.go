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
	"github.com/inelpandzic/imdgo/internal/telemetry/loglimit"
)

// Engine holds the state that all maps of a node share.
type Engine struct {
	Config     *config.Config
	Log        hclog.Logger
	LogLimiter loglimit.Limiter
	Counters   CounterSet
	Observer   Observer // must be set before the first call of Shared.Observe or InvalidateTags
	// IsNested reports whether a call is made by a load function. It must be set before any Typed.GetForLoad.
	IsNested func(context.Context) bool

	updates  updates
	renewals renewals
	decoding decodingMeter
	writes   runningWrites
	repeats  repeatQueue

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
	s := &Engine{Config: cfg}
	s.goroutines.Fail = s.Fail
	s.closing, s.cancel = context.WithCancel(context.Background())
	s.writes.closing, s.writes.startClose = context.WithCancel(context.Background())
	return s
}

// Start starts the node, which the engine stops when it is closed. After an error, the listener is closed.
func (s *Engine) Start(cfg node.Config) (*node.Node, error) {
	n, err := node.New(cfg)
	if err != nil {
		if cfg.Listener != nil {
			err = errors.Join(err, ignoreClosed(cfg.Listener.Close()))
		}
		return nil, errs.Wrap("starting imdgo", "", err)
	}
	s.attach(n, cfg.Logger)
	s.warnIfUnitless("", "WithDefaultTTL", s.Config.DefaultTTL)
	s.Go(func() { s.registry.Run(s.closing) })
	if cfg.Listener != nil || cfg.DataDir != "" { // otherwise the entries do not outlive their only writer
		s.startCheckIns()
	} else {
		n.StartServing(n.Process())
	}
	n.HandleClients(s.serveClient)
	return n, nil
}

// attach creates the parts of the engine that depend on its node.
func (s *Engine) attach(n *node.Node, log hclog.Logger) {
	s.Log = log
	s.node = n
	s.invalidations = invalidation.NewQueue(invalidation.Config{
		Node:       n,
		Cluster:    remover{n, &s.Counters},
		Memory:     pendingMemory{n},
		KeepsTags:  s.mayHaveTaggedSessions,
		Goroutines: &s.goroutines,
		Closing:    s.closing,
		Timeout:    s.Config.Timeout,
		Log:        s.Log,
		LogLimiter: &s.LogLimiter,
	})
	n.MetadataState().Local.OnShrink(s.invalidations.Shrink)
	s.watchers = &watch.Registry{Closing: s.closing, Start: s.Go, Readable: s.checkServing,
		IsExpired: n.Expired, Outage: n.Outage, Fail: s.Fail}
	s.registry = registry.NewClient(n, &registryReplicas{n}, n.MetadataState().Registry, s.Log, &s.LogLimiter)
	s.watermarks = &checkin.Watermarks{Node: n, Closing: s.closing, Go: s.Go}
}

// orClosed replaces the error of a read with ErrClosed if the cache has closed meanwhile. Close ends such a read only
// after the check-out, so it may fail for another reason first.
func (s *Engine) orClosed(err error) error {
	if err != nil && s.closed.Load() && !errors.Is(err, errs.ErrClosed) {
		return errs.ErrClosed
	}
	return err
}

// PendingInvalidations returns the number of this node's invalidations that it has not yet seen applied,
// and the age of the oldest.
func (s *Engine) PendingInvalidations() (n int, age time.Duration) { return s.invalidations.Pending() }

// Go calls f in a goroutine that Close waits for. It returns false if the cache is closing.
func (s *Engine) Go(f func()) bool { return s.goroutines.Go(f) }

// Reuse is [Engine.Go] with [panics.Group.Reuse].
func (s *Engine) Reuse(f func()) bool { return s.goroutines.Reuse(f) }

// Closing returns a context that is canceled when the cache closes.
func (s *Engine) Closing() context.Context { return s.closing }

// Fail stops the node after a panic in this package.
func (s *Engine) Fail(err error) { s.node.Fail(err) }

// IsClosed reports whether the cache is closed.
func (s *Engine) IsClosed() bool { return s.closed.Load() }

// Err returns an error if the cache is closed or the node failed.
func (s *Engine) Err() error {
	if s.closed.Load() {
		return errs.ErrClosed
	}
	return s.node.Failure()
}

// failOnPanic stops the node if recovered, the result of recover, is not nil. It reports whether it did.
func (s *Engine) failOnPanic(recovered any) bool {
	if recovered != nil {
		s.Fail(panics.New(recovered))
	}
	return recovered != nil
}

// CheckUsable returns an error if the cache is closed, the node failed, or ctx is done.
func (s *Engine) CheckUsable(ctx context.Context) error {
	if err := s.Err(); err != nil || ctx.Err() == nil {
		return err
	}
	return errs.WithContext(ctx, errs.ErrTimeout)
}

// WithTimeout applies the cache's timeout to ctx, unless ctx already has a deadline.
func (s *Engine) WithTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, s.Config.Timeout)
}

func ignoreClosed(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}
