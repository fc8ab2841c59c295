package loader

import (
	"context"
	"reflect"
	"slices"
	"sync"

	"github.com/inelpandzic/imdgo/internal/errs"
)

// Suppose that a request of tenant A times out, and its load continues. Gin has given the request's context to a
// request of tenant B by the time the load asks for its tenant, so B's rows would be cached under A's key.
//
// So a load never reads a server's own context after its caller has left. It could not be right without the value, so
// if it asks for one, it is canceled, and its result is discarded. A mere wrapper does not count as a server's context:
// net/http and many drivers look for a trace in every context, so no slow load behind a wrapper would ever be cached.

// maxContextDepth ends the search for the root of a context that refers to its own child.
const maxContextDepth = 1000

// fetchKey is the key under which the context of a load function holds its fetch. Unlike a scope, that is also found
// by the calls of another cache, and after the function has returned.
type fetchKey struct{}

// callerValues gives the loads of a request the values of its context.
type callerValues struct {
	// ctx is nil in a map with RefreshAfter. A refresh starts when its caller returns, so it can have no values. The
	// first load gets none either, so that a function that needs them fails on its first use.
	ctx    context.Context
	origin *fetch // the one from whose function's context ctx descends, or nil

	mu       sync.Mutex // guards the fields below; held while ctx is read, so that the caller cannot return meanwhile
	hasLeft  bool
	isJudged bool // isReused is set; most loads end before their caller leaves, and never need it
	isReused bool
}

// leave must be called before the request returns.
func (c *callerValues) leave() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hasLeft = true
}

// get returns the value of key, or nil if the values are gone.
func (c *callerValues) get(key any) any {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx == nil || c.areGoneLocked() {
		return nil
	}
	return context.WithoutCancel(c.ctx).Value(key)
}

// areGone reports whether the context may belong to another request by now.
func (c *callerValues) areGone() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.areGoneLocked()
}

func (c *callerValues) areGoneLocked() bool {
	if c.hasLeft && !c.isJudged {
		c.isReused = c.ctx != nil && hasOwnRoot(c.ctx)
		c.isJudged = true
	}
	return c.isReused
}

// callerValue returns the value of key in the caller's context. It interrupts the load if that value is gone.
func (c *loadContext) callerValue(key any) any {
	f := c.fetch
	if f.isRefresh() {
		return nil
	}
	v := f.owner.values.get(key)
	if v == nil && f.hasLostValues() {
		c.isChecked.Store(true) // see wasInterrupted
		f.interrupt()
	}
	return v
}

// hasLostValues reports whether the values are gone for the caller of f, or of a load that has passed them on.
func (f *fetch) hasLostValues() bool {
	for ; f != nil && !f.isRefresh() && f.owner.values.ctx != nil; f = f.owner.values.origin {
		if f.owner.values.areGone() {
			return true
		}
	}
	return false
}

// interrupt cancels a load that has lost its values. The other callers load for themselves. An owner that still waits
// has its context from another load, and fails, because its next load would lack the values too.
func (f *fetch) interrupt() {
	wasRunning := f.failOwner()
	if wasRunning && f.Engine.LogLimiter.Allow("reused\n"+f.Name) {
		f.Engine.Log.Warn("canceled a load that outlived its caller, because the server may have reused the caller's "+
			"context; to cache slow loads, pass c.Request.Context() with Gin, c.Context() with Fiber v3, or "+
			"c.UserContext() with Fiber v2", "event", "load_context_reused", "map", f.Name)
	}
}

// failOwner abandons f and fails its owner, unless f has ended.
func (f *fetch) failOwner() (wasRunning bool) {
	f.group.mu.Lock()
	defer f.group.mu.Unlock()
	if f.isFinished || f.isAbandoned {
		return false
	}
	f.owner.aborted = errs.ErrCanceled
	f.abandon()
	return true
}

// hasOwnRoot reports whether ctx descends from an object with state, such as a server's, instead of from
// [context.Background]. Package context does not reveal a parent, so that is the first field of type context.Context.
func hasOwnRoot(ctx context.Context) bool {
	v := reflect.ValueOf(ctx)
	for range maxContextDepth {
		v = reflect.Indirect(v)
		if v.Kind() != reflect.Struct {
			return true
		}
		fields := reflect.VisibleFields(v.Type())
		i := slices.IndexFunc(fields, isContextField)
		if i < 0 {
			return v.Type().Size() > 0
		}
		parent, err := v.FieldByIndexErr(fields[i].Index)
		if err != nil { // it is promoted through a nil pointer
			return true
		}
		v = parent.Elem()
	}
	return true
}

func isContextField(f reflect.StructField) bool { return f.Type == reflect.TypeFor[context.Context]() }
