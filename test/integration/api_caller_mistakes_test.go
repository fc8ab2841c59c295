package integration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// errNilPointer is not nil, but its methods dereference a nil pointer.
var errNilPointer error = (*fs.PathError)(nil)

// callWithContext calls each method of v that takes a context, apart from Leave and the exceptions, and returns the
// errors by method name. It runs iterators up to their first element.
func callWithContext(ctx context.Context, v any, exceptions ...string) map[string]error {
	exceptions = append(exceptions, "Leave")
	errs := make(map[string]error)
	for i := range reflect.TypeOf(v).NumMethod() {
		name := reflect.TypeOf(v).Method(i).Name
		method := reflect.ValueOf(v).Method(i)
		signature := method.Type()
		takesContext := signature.NumIn() > 0 && signature.In(0) == reflect.TypeFor[context.Context]()
		if !takesContext || slices.Contains(exceptions, name) {
			continue
		}
		args := []reflect.Value{reflect.ValueOf(&ctx).Elem()}
		for j := 1; j < signature.NumIn(); j++ {
			param := signature.In(j)
			if signature.IsVariadic() && j == signature.NumIn()-1 {
				param = param.Elem()
			}
			if param.Kind() != reflect.Interface { // options are omitted
				args = append(args, sampleOf(param, name))
			}
		}
		results := method.Call(args)
		if seq := results[0]; seq.Kind() == reflect.Func {
			seq.Call([]reflect.Value{reflect.MakeFunc(seq.Type().In(0), func(yielded []reflect.Value) []reflect.Value {
				results = slices.Clone(yielded)
				return []reflect.Value{reflect.ValueOf(false)}
			})})
		}
		errs[name], _ = results[len(results)-1].Interface().(error)
	}
	return errs
}

// sampleOf returns a valid argument of type t.
func sampleOf(t reflect.Type, key string) reflect.Value {
	if t.Kind() == reflect.Func {
		return reflect.MakeFunc(t, func([]reflect.Value) []reflect.Value {
			results := make([]reflect.Value, t.NumOut())
			for i := range results {
				results[i] = reflect.Zero(t.Out(i))
			}
			return results
		})
	}
	for _, v := range []any{key, []string{key}, map[string]int{key: 1}} {
		if reflect.TypeOf(v) == t {
			return reflect.ValueOf(v)
		}
	}
	return reflect.ValueOf(time.Second).Convert(t)
}

// valuelessContext panics in its Value method.
type valuelessContext struct{ context.Context }

func (valuelessContext) Value(any) any { panic("no values") }

// faultyValue returns errNilPointer from the marshaling method that it names.
type faultyValue string

func (v faultyValue) MarshalBinary() ([]byte, error) {
	if v == "marshal" {
		return nil, errNilPointer
	}
	return []byte(v), nil
}

func (*faultyValue) UnmarshalBinary([]byte) error { return errNilPointer }

var mistakeSpecs = []spec{
	{"a broken context fails only its call", func(t *testing.T, s *fixture) {
		n := s.Followers()[0]
		m := openOn[int](t, s, n.Name)
		for _, broken := range []context.Context{nil, (*valuelessContext)(nil), valuelessContext{}} {
			ok(t, m.Set(ctx, "k", 1))
			callWithContext(broken, n.Cache)
			callWithContext(broken, n.Cache.Cluster())
			errs := callWithContext(broken, m, "InvalidateAll")
			for _, name := range []string{"Set", "Delete", "Clear", "Update", "GetEntry", "GetOrLoad"} {
				wantErr(t, errs[name], imdgo.ErrInvalid)
			}
			wantLatest(t, m, "k", 1)
			ok(t, m.InvalidateAll(broken)) // takes effect with any context
			eventually(t, "nothing is pending", func() bool { return pendingCount(n) == 0 })
			wantResults(t, readLatest(m, "k"), "nothing")
		}
		for _, v := range []any{m, n.Cache, n.Cache.Cluster()} {
			callWithContext(valuelessContext{within(t, time.Second)}, v)
		}
		ok(t, m.Set(ctx, "k", 2))
	}},
	{"a cancellation is reported as such", func(t *testing.T, s *fixture) {
		n := s.Followers()[0]
		canceled, cancel := context.WithCancel(ctx)
		cancel()
		m := openOn[int](t, s, n.Name, imdgo.TTL(time.Hour))
		for _, v := range []any{m, n.Cache, n.Cache.Cluster()} {
			for name, err := range callWithContext(canceled, v) {
				if strings.Contains(fmt.Sprint(err), "timeout") {
					t.Errorf("%s: %v", name, err)
				}
			}
		}
		wantCanceled(t, m.Set(canceled, "k", 1))
	}},
	{"a nil pointer as an error fails only its call", func(t *testing.T, s *fixture) {
		m := openOn[int](t, s, "n1", imdgo.TTL(time.Hour), imdgo.RefreshAfter(time.Second))
		load := func(context.Context, string) (int, error) { return 0, errNilPointer }
		_, loadErr := m.GetOrLoad(ctx, "k", load)
		_, updateErr := m.Update(ctx, "k", func(int, bool) (int, error) { return 0, errNilPointer })
		if loadErr != errNilPointer || updateErr != errNilPointer {
			t.Errorf("got errors of type %T and %T, want those of the functions", loadErr, updateErr)
		}
		ok(t, m.Set(ctx, "k", 1))
		time.Sleep(2 * time.Second)
		_, err := m.GetOrLoad(ctx, "k", load)
		ok(t, err)
		eventually(t, "the refresh has failed", func() bool { return s.log.count("refresh_failed") == 1 })
		wantLatest(t, m, "k", 1)
	}},
	{"a nil pointer from a marshaler fails only its call", func(t *testing.T, s *fixture) {
		m := openOn[faultyValue](t, s, "n1")
		wantErr(t, m.Set(ctx, "k", "marshal"), imdgo.ErrInvalid)
		for _, method := range []faultyValue{"marshal", "unmarshal"} {
			_, err := m.GetOrLoad(ctx, "k", loadValue(method))
			ok(t, err)
		}
		ok(t, m.Set(ctx, "k", "unmarshal"))
		_, err := m.GetEntry(ctx, "k")
		wantErr(t, err, imdgo.ErrMapMismatch)
		if errors.Is(err, imdgo.ErrClosed) {
			t.Error(err)
		}
	}},
}

// resolverFunc resolves host names with a function.
type resolverFunc func(host string) ([]netip.Addr, error)

func (f resolverFunc) LookupNetIP(_ context.Context, _, host string) ([]netip.Addr, error) {
	return f(host)
}

func (resolverFunc) LookupSRV(context.Context, string, string, string) (string, []*net.SRV, error) {
	return "", nil, errors.ErrUnsupported
}

// The nodes still connect, because the test network knows their names.
func TestBrokenResolverDoesNotStopTheNode(t *testing.T) {
	t.Parallel()
	for _, resolver := range []resolverFunc{
		func(string) ([]netip.Addr, error) { panic("broken") },
		func(string) ([]netip.Addr, error) { return nil, (*net.DNSError)(nil) },
	} {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithResolver(resolver)))
			ok(t, c.Node("n1").Cache.Set("k", 1))
		})
	}
}

func TestHitWithADeadlineDoesNotAllocate(t *testing.T) {
	skipUnderRace(t)
	c := newSingleNode(t)
	m := open[string, string](t, c, "m", imdgo.TTL(time.Hour), imdgo.RefreshAfter(time.Minute))
	p := openPartitioned[string](t, c, "p")
	ctx := within(t, time.Minute)
	ok(t, errors.Join(m.Set(ctx, "k", "v"), p.Set(ctx, "k", "v")))
	allocs := testing.AllocsPerRun(1000, func() {
		_, loadErr := m.GetOrLoad(ctx, "k", slowProfile)
		_, entryErr := m.GetEntry(ctx, "k")
		_, partitionErr := p.Get(ctx, "k")
		ok(t, cmp.Or(loadErr, entryErr, partitionErr))
	})
	if allocs != 0 {
		t.Errorf("three hits took %v allocations, want 0", allocs)
	}
}
