package value

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"unicode/utf8"
)

// Encoding identifies how a value is encoded. The constants are stored in the log, so they must never
// change.
type Encoding uint8

// The encodings.
const (
	Raw     Encoding = 1 // the bytes of a string or []byte, unchanged; nil only for a nil slice
	Msgpack Encoding = 2
)

// String returns the encoding's name.
func (e Encoding) String() string {
	switch e {
	case Raw:
		return "raw"
	case Msgpack:
		return "msgpack"
	}
	return fmt.Sprintf("Encoding(%d)", uint8(e))
}

// Transcode converts b from the other encoding to e. Only strings and bytes support both. The result may
// alias b.
func (e Encoding) Transcode(b []byte) ([]byte, error) {
	switch {
	case e == Msgpack && utf8.Valid(b):
		return Marshal(string(b))
	case e == Msgpack:
		return Marshal(b)
	}
	if err := Check(b); err != nil {
		return nil, err
	}
	content, ok := text(b)
	if !ok {
		return nil, errors.New("value is neither a string nor bytes")
	}
	return content, nil
}

// Encoding returns Raw for a string or []byte that is not opaque, and Msgpack otherwise.
func (p *Plan) Encoding() Encoding {
	if p.class == classString || (p.class == classBytes && p.elem.typ == byteType) {
		return Raw
	}
	return Msgpack
}

// IsUntyped reports whether the values are of type any, and have no codec.
func (p *Plan) IsUntyped() bool { return p.class == classAny }

// Validate returns the error that [Typed.Decode] would return for b.
func (p *Plan) Validate(b []byte) error {
	if p.Encoding() == Raw {
		return nil
	}
	return p.decodeValue(b, pointerOf(reflect.New(p.typ)))
}

// Equal reports whether a and b are encodings of equal values. Their bytes can differ in order: another release may
// declare the fields in another one, and a codec, such as protobuf's, need not sort the keys of a map.
func (p *Plan) Equal(a, b []byte) bool {
	if p.Encoding() == Raw || len(a) != len(b) {
		return bytes.Equal(a, b) && (a == nil) == (b == nil)
	}
	isEqual, err := p.decodeEqual(a, b)
	return isEqual && err == nil
}

// Typed encodes and decodes values of type V. It is safe for concurrent use.
type Typed[V any] struct {
	Plan *Plan // not embedded, because the compiler would generate a wrapper of each of its methods for each V
	raw  class // classString or classBytes if the encoding is Raw
}

// As returns the typed view of p. It panics unless p is a plan for V.
func As[V any](p *Plan) Typed[V] { return Typed[V]{p, p.rawClass(reflect.TypeFor[V]())} }

func (p *Plan) rawClass(t reflect.Type) class {
	if t != p.typ { // decoding would corrupt memory
		panic(fmt.Sprintf("value: plan for %s used with %s", p.typ, t))
	}
	if p.Encoding() == Raw {
		return p.class
	}
	return classRejected
}

// Encode returns the encoding of v. A Raw result aliases v, whatever its size. Any other result passes [Check], and has
// at most MaxBytes: beyond those, encoding stops with a [LimitError].
func (t *Typed[V]) Encode(v V) ([]byte, error) { return t.encode(v, MaxBytes, false) }

// EncodeLoaded is like Encode, with another limit. It may use a form that an earlier release must load again.
func (t *Typed[V]) EncodeLoaded(v V, limit int) ([]byte, error) { return t.encode(v, limit, true) }

func (t *Typed[V]) encode(v V, limit int, isLoaded bool) ([]byte, error) {
	switch t.raw {
	case classString:
		return rawString(pointerTo(&v).string()), nil
	case classBytes:
		return pointerTo(&v).byteSlice(), nil
	}
	variable := new(V) // v itself would escape to the heap in the cases above, too
	*variable = v
	return t.Plan.encodeValue(reflect.ValueOf(variable).Elem(), limit, isLoaded)
}

// rawString returns the Raw encoding of s, which is never nil.
func rawString(s string) []byte {
	if s == "" {
		return []byte{}
	}
	return sharedBytes(s)
}

// Decode decodes b, which must never change, because the strings of the result may share its memory; see
// [MayShare]. Byte slices are copies. Decode validates b, and never panics.
func (t *Typed[V]) Decode(b []byte) (v V, err error) {
	err = t.DecodeInto(b, &v)
	return v, err
}

// DecodeInto is like Decode, but saves copying the value. *v must be zero, and is so again after an error.
func (t *Typed[V]) DecodeInto(b []byte, v *V) error {
	switch t.raw {
	case classString:
		pointerTo(v).setString(sharedString(b))
		return nil
	case classBytes:
		if b != nil {
			pointerTo(v).setByteSlice(cloneBytes(b))
		}
		return nil
	}
	err := t.Plan.decodeValue(b, pointerTo(v))
	if err != nil {
		var zero V
		*v = zero
	}
	return err
}

// maxSharedBytes limits the memory that one decoded string can keep alive.
const maxSharedBytes = 4 << 10

// MayShare reports whether a value that was decoded from the Msgpack encoding b may keep b in memory.
func MayShare(b []byte) bool { return len(b) <= maxSharedBytes }

// cloneBytes returns a copy of b that is not nil, and has no spare capacity.
func cloneBytes(b []byte) []byte {
	clone := make([]byte, len(b))
	copy(clone, b)
	return clone
}
