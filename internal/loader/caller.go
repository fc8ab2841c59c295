package loader

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/guard"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// Suppose that a request of tenant A times out while its query runs. The load function can reach that request, through
// its context or a closure, and servers reuse their requests. If the load continued, it could read tenant B's, and
// cache B's rows under A's key. So as in a local cache, the function runs in its caller's goroutine, with that caller's
// context. If that ends, one of the waiting callers loads next; see turn.go.
//
// A canceled function may return half of its rows without an error, so its result is discarded; see wasInterrupted.
// A function that never looks for a cancellation holds its caller, and its result counts.
//
// The query may also hang, while another load of its key succeeds. So if anything happens to a request whose function
// is running, a goroutine does its waiting, and cancels the function once that is of no more use; see watch.

// A callerContext is the context of a request. Its values let package context propagate a cancellation directly.
type callerContext request

func (c *callerContext) Deadline() (time.Time, bool) { return c.ctx.Deadline() }
func (c *callerContext) Done() <-chan struct{}       { return c.ctx.Done() }
func (c *callerContext) Err() error                  { return c.ctx.Err() }
func (c *callerContext) Value(key any) any           { return guard.Value(c.values, key) }

// A functionContext is the context of a load function. It is canceled with the fetch.
type functionContext struct {
	fetch     *fetch
	isChecked atomic.Bool // a cancellation can affect the function's result
}

// Deadline implements [context.Context].
func (c *functionContext) Deadline() (time.Time, bool) {
	c.isChecked.Store(true)
	return c.fetch.ctx.Deadline()
}

// Done implements [context.Context].
func (c *functionContext) Done() <-chan struct{} {
	c.isChecked.Store(true)
	return c.fetch.ctx.Done()
}

// Err implements [context.Context].
func (c *functionContext) Err() error {
	err := c.fetch.ctx.Err()
	if err != nil {
		c.isChecked.Store(true)
	}
	return err
}

// Value implements [context.Context]. A refresh starts when its caller returns, so it can have no values. The other
// loads of its map get none either, so that a function that needs them fails on its first use. With
// NonTransactional, a value could be a transaction, whose uncommitted rows the load would publish.
func (c *functionContext) Value(key any) any {
	f := c.fetch
	if key == (scopeKey{f.group}) {
		return &f.scope
	}
	v := f.ctx.Value(key)
	hidesValues := f.RefreshAfter != 0 || f.NonTransactional
	if hidesValues && v != f.ctx { // package context finds f.ctx this way
		return nil
	}
	return v
}

// wasInterrupted reports whether the load function that was given ctx may have noticed a cancellation. It has then
// failed even if it says otherwise: it may have read half of its rows, or have fallen back on a default.
func wasInterrupted(ctx context.Context) bool {
	c, ok := ctx.(*functionContext)
	return ok && c.isChecked.Load() && c.fetch.isCanceled()
}

// isCanceled reports whether the context of f is done, or about to be: a socket can notice the deadline first, and a
// function that has captured its caller's context can notice the cancellation first.
func (f *fetch) isCanceled() bool {
	return f.ctx.Err() != nil || (!f.isBackground() && f.owner.checkTime() != nil)
}

// startWatching makes watch run once r is woken, or is late. Until stopWatching, only watch uses the state of r.
func (r *request) startWatching(f *fetch) {
	r.group.mu.Lock()
	defer r.group.mu.Unlock()
	delay := time.Until(r.lateTime)
	if len(r.woken) > 0 {
		delay = 0
	}
	r.watched = make(chan struct{})
	r.watcher = panics.AfterFunc(r.Engine.Fail, delay, func() { r.watch(f) })
}

// watch takes the results that reach r while the function of f runs. It cancels that once r has all, or must end.
func (r *request) watch(f *fetch) {
	defer close(r.watched)
	for !f.scope.hasReturned.Load() {
		err := r.step()
		if err != nil || !r.isWaiting() {
			r.cancelLoad()
			return
		}
	}
}

// stopWatching must be called once the function has returned.
func (r *request) stopWatching() {
	hasStarted := r.stopWatcher()
	if hasStarted {
		wait.Notify(r.woken)
		<-r.watched // each of its waits has a timeout
	}
}

func (r *request) stopWatcher() (hasStarted bool) {
	r.group.mu.Lock()
	defer r.group.mu.Unlock()
	isUnstarted := r.watcher.Stop()
	r.watcher = nil
	return !isUnstarted
}

// wake makes r poll again. The caller holds Group.mu.
func (r *request) wake() {
	wait.Notify(r.woken)
	if r.watcher == nil {
		return
	}
	isUnstarted := r.watcher.Stop()
	if isUnstarted {
		r.watcher.Reset(0)
	}
}
