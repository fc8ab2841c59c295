// Package panics keeps the faults of imdgo away from the program around it.
//
// A panic in any goroutine ends the process. So all goroutines of imdgo start here. If one of them
// panics, the node stops, and the program goes on without the cache. The functions named fail stop
// the node. They do not wait, and only their first call counts. If fail is nil, as in tests of
// single packages, the panic goes on.
package panics

import (
	"context"
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Error is a panic.
type Error struct {
	// Value is the argument of panic.
	Value any
	// Stack is the stack of the goroutine.
	Stack []byte
	// InCallback reports that the application's code has panicked, not imdgo. See [Call].
	InCallback bool
}

// New returns the error for a recovered value. Only a deferred function may call New, because the
// stack is gone later.
func New(recovered any) *Error {
	if e, ok := recovered.(*Error); ok {
		return e // of a Group: its stack says more
	}
	return &Error{Value: recovered, Stack: debug.Stack()}
}

// Error implements error.
func (e *Error) Error() string {
	if e.InCallback {
		return fmt.Sprintf("%v\n\nin the function:\n%s", e.Value, e.Stack)
	}
	return fmt.Sprintf("imdgo has panicked: %v", e.Value)
}

// Unwrap returns the value if it is an error.
func (e *Error) Unwrap() error {
	err, _ := e.Value.(error)
	return err
}

// Catch stops the node if the caller panics. It must be deferred itself.
func Catch(fail func(error)) {
	if fail == nil {
		return
	}
	if p := recover(); p != nil {
		fail(New(p))
	}
}

// Return is Catch for functions with an error. It returns the panic as an error.
func Return(fail func(error), err *error) {
	if fail == nil {
		return
	}
	if p := recover(); p != nil {
		*err = New(p)
		fail(*err)
	}
}

// Call calls a callback of the application. If f panics, Call panics with an [*Error] that has
// InCallback set, so that the panic can be passed to the callers that wait for f instead of
// stopping the node.
func Call[T any](f func() (T, error)) (T, error) {
	defer func() {
		if p := recover(); p != nil {
			panic(&Error{Value: p, Stack: debug.Stack(), InCallback: true})
		}
	}()
	return f()
}

// Foreign returns the panic of a function that the user has passed, such as a resolver, as an
// error. The cache goes on.
func Foreign(what string, err *error) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("%s has panicked: %v", what, p)
	}
}

// Exit is Catch for functions that another library calls on its own goroutine, and whose errors
// make the library panic. The goroutine ends.
func Exit(fail func(error)) {
	if fail == nil {
		return
	}
	if p := recover(); p != nil {
		fail(New(p))
		runtime.Goexit()
	}
}

// Within reports whether a function is on the stack of this goroutine. function is the end of its
// name.
func Within(function string) bool {
	var pcs [64]uintptr
	frames := runtime.CallersFrames(pcs[:runtime.Callers(2, pcs[:])])
	for f, more := frames.Next(); ; f, more = frames.Next() {
		if strings.HasSuffix(f.Function, function) {
			return true
		}
		if !more {
			return false
		}
	}
}

// AfterFunc is time.AfterFunc.
func AfterFunc(fail func(error), d time.Duration, f func()) *time.Timer {
	return time.AfterFunc(d, func() { defer Catch(fail); f() })
}

// AfterEnd is context.AfterFunc.
func AfterEnd(fail func(error), ctx context.Context, f func()) (stop func() bool) {
	return context.AfterFunc(ctx, func() { defer Catch(fail); f() })
}

// Group starts goroutines, and waits for them. The zero value is ready for use.
type Group struct {
	// Fail stops the node if a goroutine panics. Nil: Wait panics instead. That is enough if the
	// caller of Go waits for the goroutines at once, and has stopped the node's other work that
	// way.
	Fail func(error)

	running  sync.WaitGroup
	panicked atomic.Pointer[Error] // the first panic without Fail
}

// Go calls f in a goroutine.
func (g *Group) Go(f func()) {
	g.running.Go(func() {
		if g.Fail != nil {
			defer Catch(g.Fail)
		} else {
			defer Catch(func(err error) { g.panicked.CompareAndSwap(nil, err.(*Error)) })
		}
		f()
	})
}

// Wait waits until all functions have returned.
func (g *Group) Wait() {
	g.running.Wait()
	if p := g.panicked.Load(); p != nil {
		panic(p)
	}
}

// End is Wait for a deferred call. If the caller panics, End stops the node before it waits.
// Otherwise the panic would wait for goroutines that only end with the node.
func (g *Group) End() {
	if g.Fail != nil {
		if p := recover(); p != nil {
			g.Fail(New(p))
		}
	}
	g.Wait()
}
