package loader

import (
	"context"
	"reflect"
	"slices"
)

// Suppose that a request of tenant A times out, and its load continues. Gin has given the request's context to a
// request of tenant B by the time the load asks for its tenant, so B's rows would be cached under A's key.
//
// So a load that asks a server's own context for a value after its caller has left is canceled, and its result is
// discarded. A mere wrapper does not count: net/http and many drivers look for a trace in every context, so no slow
// load behind a wrapper would ever be cached.

// callerValue returns the value of key in the caller's context, unless that may belong to another request by now.
func (c *loadContext) callerValue(key any) any {
	f := c.fetch
	if !f.mayHaveReusedContext() {
		v := c.values.Value(key)
		if !f.mayHaveReusedContext() { // the caller may have left during the lookup
			return v
		}
	}
	c.isChecked.Store(true) // see wasInterrupted
	f.cancel()
	f.group.mu.Lock()
	defer f.group.mu.Unlock()
	if f.detached != nil { // the other callers must not get the cancellation
		f.abandon()
	}
	return nil
}

// mayHaveReusedContext reports whether the caller of f, or of a load in which that call is nested, has left, and may
// have passed a context that changes.
func (f *fetch) mayHaveReusedContext() bool {
	for ; f != nil && f.callerCtx != nil; f = f.owner.outerFetch {
		if f.isOrphaned.Load() && hasOwnRoot(f.callerCtx) {
			return true
		}
	}
	return false
}

// hasOwnRoot reports whether ctx descends from a server's own object, instead of context.Background. A context's parent
// is its first field of type context.Context.
func hasOwnRoot(ctx context.Context) bool {
	isParent := func(f reflect.StructField) bool { return f.Type == reflect.TypeFor[context.Context]() }
	for v := reflect.Indirect(reflect.ValueOf(ctx)); v.Kind() == reflect.Struct; v = reflect.Indirect(v.Elem()) {
		fields := reflect.VisibleFields(v.Type())
		i := slices.IndexFunc(fields, isParent)
		if i < 0 {
			return v.Type().Size() > 0
		}
		var err error
		if v, err = v.FieldByIndexErr(fields[i].Index); err != nil {
			break
		}
	}
	return true
}
