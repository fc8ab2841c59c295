package value_test

import (
	"math/rand/v2"
	"net/netip"
	"reflect"
	"sync"
	"testing"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// random fills v with data that round-trips unchanged. In an any, it uses only types that Decode
// returns.
func random(r *rand.Rand, v reflect.Value, depth int) {
	switch v.Type() {
	case reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Unix(r.Int64N(1<<36)-1<<35, r.Int64N(1e9)).UTC()))
		return
	case reflect.TypeFor[netip.Addr]():
		v.Set(reflect.ValueOf(netip.AddrFrom4([4]byte{byte(r.Int()), 2, 3, byte(r.Int())})))
		return
	case reflect.TypeFor[netip.Prefix]():
		v.Set(reflect.ValueOf(netip.PrefixFrom(netip.AddrFrom4([4]byte{10}), r.IntN(33))))
		return
	}
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			if f := v.Type().Field(i); f.IsExported() || f.Anonymous {
				random(r, v.Field(i), depth+1)
			}
		}
	case reflect.Pointer, reflect.Slice, reflect.Map:
		if depth < 6 && r.IntN(4) > 0 {
			randomContainer(r, v, depth)
		}
	case reflect.Array:
		for i := range v.Len() {
			random(r, v.Index(i), depth+1)
		}
	case reflect.Interface:
		if x := randomAny(r, depth); x != nil {
			v.Set(reflect.ValueOf(x))
		}
	default:
		randomScalar(r, v)
	}
}

func randomContainer(r *rand.Rand, v reflect.Value, depth int) {
	n := r.IntN(4)
	switch v.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		random(r, v.Elem(), depth+1)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), n, n))
		for i := range n {
			random(r, v.Index(i), depth+1)
		}
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		for range n {
			k, e := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
			random(r, k, depth+1)
			random(r, e, depth+1)
			v.SetMapIndex(k, e)
		}
	}
}

func randomScalar(r *rand.Rand, v reflect.Value) {
	bits := r.Uint64() >> r.IntN(64)
	switch {
	case v.Kind() == reflect.Bool:
		v.SetBool(bits&1 == 0)
	case v.CanInt():
		v.SetInt(int64(bits))
	case v.CanUint():
		v.SetUint(bits)
	case v.CanFloat():
		v.SetFloat(r.NormFloat64())
	case v.Kind() == reflect.String:
		v.SetString(randomString(r))
	}
}

func randomString(r *rand.Rand) string {
	b := make([]byte, r.IntN(300)>>r.IntN(9))
	for i := range b {
		b[i] = byte(r.Int())
	}
	return string(b)
}

func randomAny(r *rand.Rand, depth int) any {
	n := r.IntN(12)
	if depth >= 6 {
		n = r.IntN(9)
	}
	switch n {
	case 0:
		return nil
	case 1:
		return randomString(r)
	case 2:
		return []byte(randomString(r))
	case 3:
		return int(r.Uint64()) >> r.IntN(64)
	case 4:
		return int64(r.Uint64() >> r.IntN(64))
	case 5:
		return r.Uint64() | 1<<63
	case 6:
		return r.Float32()
	case 7:
		return r.NormFloat64()
	case 8:
		return r.IntN(2) == 0
	case 9:
		return []any{randomAny(r, depth+1), randomAny(r, depth+1)}
	case 10:
		return map[string]any{randomString(r): randomAny(r, depth+1), "": nil}
	default:
		return map[string]any{}
	}
}

func TestRandomValuesRoundTrip(t *testing.T) {
	testtier.Standard(t)
	r := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		var v everything
		random(r, reflect.ValueOf(&v).Elem(), 0)
		if got := roundTrip(t, v); !reflect.DeepEqual(got, v) {
			t.Fatalf("%+v\nround-tripped to\n%+v", v, got)
		}
		var x any = map[any]any{r.Int64(): randomAny(r, 0), "k": randomAny(r, 0), r.Float64(): nil}
		if got := roundTrip(t, x); !reflect.DeepEqual(got, x) {
			t.Fatalf("%#v round-tripped to %#v", x, got)
		}
	}
}

func TestCodecsAreSafeForConcurrentUse(t *testing.T) {
	var wg sync.WaitGroup
	for seed := range uint64(4) {
		wg.Go(func() {
			r := rand.New(rand.NewPCG(seed, 0))
			for range 50 {
				var v everything
				random(r, reflect.ValueOf(&v).Elem(), 3)
				if got := roundTrip(t, v); !reflect.DeepEqual(got, v) {
					t.Errorf("%+v round-tripped to %+v", v, got)
				}
			}
		})
	}
	wg.Wait()
}

type person struct {
	Name   string
	Email  string
	Age    int
	Joined time.Time
	Tags   []string
}

var alice = person{"Alice", "alice@example.org", 42, when, []string{"a", "b"}}

// product has the shape of the value in the project's benchmarks.
type product struct {
	ID                               int64
	SKU, Name, Description, Currency string
	PriceCents                       int64
	Stock                            int
	Active                           bool
	Tags                             []string
	UpdatedAt                        time.Time
	Seller                           seller
}

type seller struct {
	ID     int64
	Name   string
	Rating float64
}

var chair = product{123456, "SKU-10123456", "Garden chair 10123456",
	"A folding chair of oiled teak, for the balcony: 10123456", "EUR", 34456, 456, true,
	[]string{"garden", "furniture", "sale"}, when, seller{23456, "Shop 10123456", 4.5}}

func benchmark[V any](b *testing.B, v V) {
	c := mustCodec[V](b)
	encoded, err := c.Encode(v)
	if err != nil {
		b.Fatal(err)
	}
	b.Run("Encode", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			_, _ = c.Encode(v)
		}
	})
	b.Run("Decode", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			_, _ = c.Decode(encoded)
		}
	})
}

func BenchmarkString(b *testing.B)  { benchmark(b, randomString(rand.New(rand.NewPCG(1, 1)))) }
func BenchmarkBytes(b *testing.B)   { benchmark(b, make([]byte, 100)) }
func BenchmarkStruct(b *testing.B)  { benchmark(b, alice) }
func BenchmarkPointer(b *testing.B) { benchmark(b, &alice) }
func BenchmarkProduct(b *testing.B) { benchmark(b, chair) }

// BenchmarkProductWithLibrary is the baseline for BenchmarkProduct.
func BenchmarkProductWithLibrary(b *testing.B) {
	stored, _ := mustCodec[product](b).Encode(chair)
	b.ReportAllocs()
	for b.Loop() {
		var p product
		_ = msgpack.Unmarshal(stored, &p)
	}
}

func BenchmarkSeller(b *testing.B) { benchmark(b, chair.Seller) }
func BenchmarkTimes(b *testing.B) {
	benchmark(b, map[string]kept{"a": {when}, "b": {when}, "c": {when}})
}
func BenchmarkAnyInt(b *testing.B) { benchmark[any](b, 300) }
func BenchmarkAnyStruct(b *testing.B) {
	benchmark[any](b, alice)
}

func BenchmarkAnyString(b *testing.B) { benchmark[any](b, "a string of some length") }
func BenchmarkAnyMap(b *testing.B) {
	benchmark[any](b, map[string]any{
		"name":   "Alice",
		"age":    42,
		"tags":   []any{"a", "b", 3},
		"nested": map[string]any{"x": 1.5},
	})
}
func BenchmarkTree(b *testing.B) {
	benchmark(b, &node{Kids: []*node{{Name: "a"}, {Name: "b", Any: 5}, {Next: &node{Name: "c"}}}})
}
