package group

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/internal/panics"
)

// A lifetime tracks a replica from its start to its failure or shutdown, and owns its goroutines.
type lifetime struct {
	ctx    context.Context // canceled when the replica stops
	cancel context.CancelFunc
	tasks  panics.Group // goroutines that run until ctx is done
	calls  panics.Group // goroutines that wait for Raft or for other voters, and may outlive their callers

	started      atomic.Bool           // Raft's goroutines are running
	failure      atomic.Pointer[error] // why the replica failed; nil if it has not
	disconnected chan struct{}         // closed once no other node can reach the replica

	onFailure func(error) // see [Config.Fail]
	onPanic   func(error) // see [Config.Panicked]
}

func newLifetime(onFailure, onPanic func(error)) *lifetime {
	ctx, cancel := context.WithCancel(context.Background())
	return &lifetime{
		ctx:          ctx,
		cancel:       cancel,
		tasks:        panics.Group{Fail: onPanic},
		calls:        panics.Group{Fail: onPanic},
		disconnected: make(chan struct{}),
		onFailure:    onFailure,
		onPanic:      onPanic,
	}
}

// markStarted is called just before Raft starts its goroutines.
func (l *lifetime) markStarted() { l.started.Store(true) }

// fail marks the replica as failed, and passes the reason to [Config.Fail].
func (l *lifetime) fail(reason error) {
	l.failure.CompareAndSwap(nil, &reason)
	l.onFailure(reason)
}

// err returns the error that made the replica fail, or nil.
func (l *lifetime) err() error {
	if reason := l.failure.Load(); reason != nil {
		return *reason
	}
	return nil
}

// handlePanic receives a panic that was recovered in a function that Raft calls. Once Raft has started, it stops the
// node. Until then, the panic is on the goroutine that starts the replica, and so is raised again for that caller.
func (l *lifetime) handlePanic(err error) {
	var p *panics.Error
	if mustRaise := !l.started.Load() || l.onPanic == nil; mustRaise && errors.As(err, &p) {
		panic(p.Value)
	}
	l.onPanic(err)
}

// waitDisconnected waits until no other node can reach this replica. It returns false while Raft is still
// starting, because nothing would stop the replica then.
func (l *lifetime) waitDisconnected() bool {
	if !l.started.Load() {
		return false
	}
	<-l.disconnected
	return true
}

// finishCalls refuses new calls, and waits for the running ones.
func (l *lifetime) finishCalls() {
	l.calls.Close()
	l.calls.Wait()
}
