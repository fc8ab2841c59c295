package value_test

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"html/template"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
)

// A release replaces one type by another, at some place in a value. Either the fingerprint changes, so that the old
// entries are misses, or they must mean the same to both releases.
func TestChangedTypeHasAnotherFingerprintOrTheSameMeaning(t *testing.T) {
	for _, place := range places {
		t.Run(place.name, func(t *testing.T) {
			releases := place.releases()
			if len(releases) < len(variants)/2 {
				t.Fatalf("only %d of %d types can be stored here", len(releases), len(variants))
			}
			for _, old := range releases {
				for _, next := range releases {
					if old.fingerprint == next.fingerprint {
						checkSameMeaning(t, old, next)
					}
				}
			}
		})
	}
}

// checkSameMeaning checks that next reads each sample of old as old does, or fails to decode it, which is a miss.
func checkSameMeaning(t *testing.T, old, next release) {
	t.Helper()
	for _, sample := range old.variant.samples.Seq2() {
		stored, err := old.write(sample)
		if err != nil {
			continue // for example, the positional codec cannot store a string
		}
		want, oldErr := old.read(stored)
		got, nextErr := next.read(stored)
		if oldErr == nil && nextErr == nil && got != want {
			t.Errorf("from %s to %s: %s becomes %s", old.variant.typ, next.variant.typ, want, got)
		}
	}
}

// A variant is a type that a release may use.
type variant struct {
	typ     reflect.Type
	samples reflect.Value // a slice of values, with the zero value

	// Package reflect cannot build these types around typ.
	embedded, asArray, option, viaJSON reflect.Type
}

func variantOf[T any](samples ...T) variant {
	var zero T
	return variant{
		typ:      reflect.TypeFor[T](),
		samples:  reflect.ValueOf(append(samples, zero)),
		embedded: reflect.TypeFor[struct{ embeddable[T] }](),
		asArray:  reflect.TypeFor[tupleOf[T]](),
		option:   reflect.TypeFor[option[T]](),
		viaJSON:  reflect.TypeFor[viaJSON[T]](),
	}
}

type (
	cents int64
	ab    struct{ A, B int32 }
	ba    struct{ B, A int32 }

	tupleAB struct {
		A, B     int32
		_msgpack struct{} `msgpack:",as_array"` //nolint:unused // msgpack reads its tag
	}
	tupleBA struct {
		B, A     int32
		_msgpack struct{} `msgpack:",as_array"` //nolint:unused // msgpack reads its tag
	}
)

var variants = []variant{
	// predeclared scalars
	variantOf(true),
	variantOf(30, -1),
	variantOf[int8](-1),
	variantOf[uint8](200),
	variantOf[int32](30),
	variantOf[uint32](1 << 31),
	variantOf[int64](1 << 40),
	variantOf[float32](19.99),
	variantOf(19.99),
	variantOf("c0de"),

	// defined scalars
	variantOf[cents](30),
	variantOf(time.Second),
	variantOf[octet](1),
	variantOf[celsius](20),
	variantOf[template.HTML]("<b>"),

	// enums with text methods
	variantOf[scope](1),
	variantOf[shade](1),

	// lists and maps
	variantOf([]byte("c0de")),
	variantOf([4]byte{1}),
	variantOf([2]byte{1}),
	variantOf([]octet{1}),
	variantOf([]scope{1}),
	variantOf([]int32{1, 2, 3}),
	variantOf([2]int32{1, 2}),
	variantOf([3]int32{1, 2, 3}),
	variantOf(map[string]int32{"A": 1}),

	// pointers and interfaces
	variantOf(new(int32(30))),
	variantOf(new(new(int32(30))), new(*int32)),
	variantOf(&ab{1, 2}),
	variantOf[any](30, "a"),

	// structs
	variantOf(when),
	variantOf(ab{1, 2}),
	variantOf(ba{1, 2}),
	variantOf(tupleAB{A: 1, B: 2}),
	variantOf(tupleBA{A: 1, B: 2}),
	variantOf(struct{ A, B int32 }{1, 2}),
	variantOf(struct{ A, C int32 }{1, 2}),
	variantOf(struct{ A int32 }{1}),
}

// A place is where a variant occurs in a value.
type place struct {
	name   string
	typeOf func(variant) reflect.Type // the type of the whole value, or nil if Go has none
	codecs []value.Codec
}

var places = []place{
	{name: "whole value", typeOf: func(v variant) reflect.Type { return v.typ }},
	{name: "field", typeOf: fieldWithTag("")},
	{name: "omitempty", typeOf: fieldWithTag(`msgpack:",omitempty"`)},
	{name: "as_array", typeOf: func(v variant) reflect.Type { return v.asArray }},
	{name: "embedded", typeOf: func(v variant) reflect.Type { return v.embedded }},
	{name: "element", typeOf: func(v variant) reflect.Type { return reflect.SliceOf(v.typ) }},
	{name: "map element", typeOf: mapOf},
	{name: "map key", typeOf: setOf},
	{name: "exported field of a marshaler", typeOf: func(v variant) reflect.Type { return v.viaJSON }},
	{name: "unexported field of a marshaler", typeOf: func(v variant) reflect.Type { return v.option }},
	{name: "JSON codec", typeOf: fieldWithTag(""), codecs: []value.Codec{jsonCodec}},
	{name: "positional codec", typeOf: fieldWithTag(""), codecs: []value.Codec{positionalCodec}},
}

func fieldWithTag(tag reflect.StructTag) func(variant) reflect.Type {
	return func(v variant) reflect.Type {
		return reflect.StructOf([]reflect.StructField{{Name: "Model", Type: v.typ, Tag: tag}})
	}
}

func mapOf(v variant) reflect.Type { return reflect.MapOf(reflect.TypeFor[label](), v.typ) }

func setOf(v variant) reflect.Type {
	if !v.typ.Comparable() {
		return nil
	}
	return reflect.MapOf(v.typ, reflect.TypeFor[struct{}]())
}

type embeddable[T any] struct{ Model T }

type tupleOf[T any] struct {
	Model    T
	_msgpack struct{} `msgpack:",as_array"` //nolint:unused // msgpack reads its tag
}

// option keeps its T unexported, as most optional types do.
type option[T any] struct{ model T }

func (o option[T]) MarshalBinary() ([]byte, error)  { return json.Marshal(o.model) }
func (o *option[T]) UnmarshalBinary(b []byte) error { return json.Unmarshal(b, &o.model) }

// positionalCodec stores neither names nor types.
var positionalCodec = codecOf(
	func(v any) ([]byte, error) { return binary.Append(nil, binary.BigEndian, v) },
	func(b []byte, v any) error {
		_, err := binary.Decode(b, binary.BigEndian, v)
		return err
	})

// A release is a program that has a variant at some place.
type release struct {
	variant     variant
	typ         reflect.Type // of the whole value
	plan        *value.Plan
	fingerprint uint32
}

// releases returns a release for each variant that can be stored at p.
func (p place) releases() (all []release) {
	for _, v := range variants {
		typ := p.typeOf(v)
		if typ == nil {
			continue
		}
		plan, err := value.NewPlan(typ, p.codecs)
		if err == nil {
			all = append(all, release{v, typ, plan, plan.Fingerprint()})
		}
	}
	return all
}

// write encodes a value that holds sample.
func (r release) write(sample reflect.Value) ([]byte, error) {
	v := reflect.New(r.typ)
	insertSample(v.Elem(), sample)
	return r.plan.EncodeValue(v)
}

// read decodes a value, and returns its meaning.
func (r release) read(stored []byte) (string, error) {
	v := reflect.New(r.typ)
	err := r.plan.DecodeValue(stored, v)
	return meaning(v), err
}

// insertSample stores sample in the first part of v that has its type.
func insertSample(v, sample reflect.Value) {
	switch t := v.Type(); {
	case t == sample.Type():
		reflect.NewAt(t, v.Addr().UnsafePointer()).Elem().Set(sample) // it may be unexported
	case t.Kind() == reflect.Struct:
		insertSample(v.Field(0), sample)
	case t.Kind() == reflect.Slice:
		v.Set(reflect.Append(v, sample))
	case t.Key() == sample.Type():
		v.Set(reflect.MakeMap(t))
		v.SetMapIndex(sample, reflect.Zero(t.Elem()))
	default:
		v.Set(reflect.MakeMap(t))
		v.SetMapIndex(reflect.Zero(t.Key()), sample)
	}
}

// meaning describes what a program takes v for. It ignores the widths of numbers, the names of structs and lists, the
// order of fields, and pointers that are set. The name of a defined scalar is its unit.
func meaning(v reflect.Value) string {
	var parts []string
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		if v.IsNil() {
			return "nil"
		}
		return meaning(v.Elem())
	case reflect.Struct:
		for f, field := range v.Fields() {
			parts = append(parts, f.Name+":"+meaning(field))
		}
		slices.Sort(parts)
	case reflect.Map, reflect.Slice, reflect.Array:
		for key, elem := range v.Seq2() {
			parts = append(parts, meaning(key)+":"+meaning(elem))
		}
	default:
		if v.Type().PkgPath() != "" {
			return fmt.Sprintf("%#v %s", v, v.Type().Name())
		}
		return fmt.Sprint(v)
	}
	return fmt.Sprint(parts)
}
