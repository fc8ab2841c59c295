package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo"
)

// A failure ends a row. It travels as a panic, so that a timed loop holds little more than its call.
type failure struct{ error }

var (
	errMissed = errors.New("a call found no entry, or had no effect")
	errFound  = errors.New("a call found an entry that should be absent")
)

// try returns the failure of do, if any.
func try(do func()) (err error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case failure:
			err = p.error
		default:
			panic(p)
		}
	}()
	do()
	return nil
}

func check(err error) {
	if err != nil {
		panic(failure{err})
	}
}

func expect(ok bool, otherwise error) {
	if !ok {
		panic(failure{otherwise})
	}
}

func must[V any](v V, err error) V {
	check(err)
	return v
}

func hit[V any](_ V, found bool)  { expect(found, errMissed) }
func miss[V any](_ V, found bool) { expect(!found, errFound) }

// done checks a call that reports whether it had an effect.
func done[V any](_ V, ok bool, err error) {
	check(err)
	expect(ok, errMissed)
}

// exists reports whether a read has found its entry.
func exists[V any](_ V, err error) bool {
	if errors.Is(err, imdgo.ErrNotFound) {
		return false
	}
	check(err)
	return true
}

func notFound[V any](v V, err error) { expect(!exists(v, err), errFound) }

// patience limits every wait.
const patience = time.Minute

// await polls until isDone returns true.
func await(what string, isDone func() bool) {
	for start := time.Now(); !isDone(); time.Sleep(time.Millisecond) {
		if time.Since(start) > patience {
			check(fmt.Errorf("waited %v for %s", patience, what))
		}
	}
}
