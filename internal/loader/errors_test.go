package loader

import (
	"errors"
	"runtime"
	"testing"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/panics"
)

var errSource = errors.New("the source is down")

func TestErrorIsSharedButNotCached(t *testing.T) {
	for _, err := range []error{errSource, errs.ErrNotFound} {
		t.Run(err.Error(), func(t *testing.T) {
			runBothKinds(t, func(f *fixture) {
				first := f.get("k")
				second := f.get("k")
				// The function of GetOrLoad returns a value along with its error.
				f.wantQuery("k").finish(func() ([]result, error) { return []result{found("partial")}, err })
				first.wantErr(err)
				second.wantErr(err)
				f.load("k", "v")
			})
		})
	}
}

func TestPanicOfLoadFunctionReachesAllCallers(t *testing.T) {
	runBothKinds(t, func(f *fixture) {
		callers := []*caller{f.get("k"), f.get("k")}
		f.wantQuery("k").finish(func() ([]result, error) { panic("bug") })
		for _, c := range callers {
			c.wantReturned()
			if p, ok := c.panicked.(*panics.Error); !ok || p.Value != "bug" {
				f.t.Errorf("the caller panicked with %v, want the load function's panic", c.panicked)
			}
		}
		f.wantCount("Failed", &f.counters.Failed, 1)
		f.load("k", "v")
	})
}

func TestGoexitInLoadFunctionFailsCallers(t *testing.T) {
	run(t, func(f *fixture) {
		c := f.get("k")
		f.wantQuery("k").finish(func() ([]result, error) {
			runtime.Goexit()
			return nil, nil
		})
		c.wantErr(errs.ErrGoexit)
	})
}

// buggyTable panics where a loaded value is stored.
type buggyTable struct{ *fakeMap }

func (buggyTable) CheckValue(kv.Value) error { panic("bug") }

func TestPanicOfLibraryStopsNodeButNotLoads(t *testing.T) {
	run(t, func(f *fixture) {
		f.table = buggyTable{f.m}
		f.load("a", "A")
		if f.node.Failure() == nil {
			f.t.Error("the node has not failed")
		}
		f.table = f.m
		f.load("b", "B")
		f.node.failure.Store(nil) // expected
	})
}
