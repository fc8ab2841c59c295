package value

import (
	"fmt"
	"math/bits"
	"reflect"

	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

// checkFor is like Check, but also rejects values that msgpack would silently alter when decoding into the
// type that p describes: msgpack truncates a number that overflows its type, decodes nil as 0, and pads an
// array that is too short. Such values occur when a map's reader and writer use different types, for
// example during a rolling update of the application.
//
// It also rejects values that would take far more memory than their encoding: an empty map takes one byte,
// and can be decoded as a struct of any size. slack is the memory allowed beyond maxGrowth times the
// encoded size.
func checkFor(p *Plan, b []byte, slack int) error {
	w := newTypedWalk(b, slack)
	if err := w.visit(p); err != nil {
		return err
	}
	return w.end()
}

const (
	// maxGrowth is the allowed ratio of decoded to encoded size. It equals the ratio for an empty string in
	// a slice.
	maxGrowth = 16
	// maxSlack is the memory that a decoded value may take in addition to maxGrowth times its encoded size.
	maxSlack = 32 << 20
	// emptyMapSize is the heap size of an empty map.
	emptyMapSize = 48

	anySize      = 2 * bits.UintSize / 8
	anySliceSize = 3 * bits.UintSize / 8
)

// typedWalk checks encoded values against the type that they will be decoded into.
type typedWalk struct {
	byteWalk
	inKey     bool   // in a map key, where any change could make two keys equal
	remaining uint64 // the memory that the rest of the decoded value may take, in bytes
}

func newTypedWalk(b []byte, slack int) typedWalk {
	return typedWalk{b: b, remaining: uint64(slack) + maxGrowth*uint64(len(b))}
}

// charge subtracts n elements of size bytes each from the remaining memory.
func (w *typedWalk) charge(n int, size int) error {
	overflow, bytes := bits.Mul64(uint64(n), uint64(size))
	if overflow != 0 || bytes > w.remaining {
		return malformed(w.off, "decoded size exceeds the limit for an encoding of this length")
	}
	w.remaining -= bytes
	return nil
}

// visit checks the next value against p.
func (w *typedWalk) visit(p *Plan) error {
	start := w.off
	t, err := w.next()
	if err != nil {
		return err
	}
	token := w.b[start:w.off]
	if token[0] == msgpcode.Nil {
		if !p.acceptsNil() {
			return p.mismatchError(start, "nil")
		}
		return nil
	}
	for p.class == classPointer {
		p = p.elem
		if err := w.charge(1, p.size); err != nil {
			return err
		}
	}
	if t.container {
		w.depth++
		err := w.visitContainer(p, start, t.items)
		w.depth--
		return err
	}
	if p.isOpaque() {
		return nil
	}
	if content, ok := text(token); ok && !p.acceptsBytes(len(content)) {
		return p.mismatchError(start, fmt.Sprintf("%d bytes", len(content)))
	}
	if n, ok := newNumber(token); ok && !n.fits(p, w.inKey) {
		return p.mismatchError(start, n.String())
	}
	return nil
}

// acceptsBytes reports whether n bytes may be decoded into the type. msgpack would pad an array, and would fill a list
// of byte enums without their methods.
func (p *Plan) acceptsBytes(n int) bool {
	if p.class == classByteArray {
		return n == p.typ.Len()
	}
	return p.class != classSlice && p.class != classArray
}

// acceptsNil reports whether nil is a valid encoding for the type. A marshaler may encode its zero value as
// nil.
func (p *Plan) acceptsNil() bool {
	switch kind := p.typ.Kind(); {
	case p.class == classCodec:
		return false
	case kind == reflect.Pointer, kind == reflect.Interface, kind == reflect.Slice, kind == reflect.Map:
		return true
	case !p.isOpaque():
		return false
	}
	e := newEncoder()
	zero, err := e.finish(e.encode(p, reflect.New(p.typ).Elem()))
	return err == nil && len(zero) == 1 && zero[0] == msgpcode.Nil
}

func (p *Plan) mismatchError(off int, value string) error {
	return fmt.Errorf("at byte %d: cannot decode %s into type %s", off, value, p.typ)
}

func (w *typedWalk) visitContainer(p *Plan, start, items int) error {
	isMap := isMap(w.b[start])
	if err := w.chargeContainer(p, items, isMap); err != nil {
		return err
	}
	switch {
	case p.class == classAny:
		return w.visitList(items, func(int) *Plan { return p })
	case p.isOpaque():
	case p.class == classMap && isMap:
		return w.visitMap(p, items/2)
	case p.class == classStruct && isMap:
		return w.visitFields(p, items/2)
	case p.class == classStruct && items != len(p.fields), p.class == classArray && !isMap && items != p.typ.Len():
		return p.mismatchError(start, fmt.Sprintf("%d values", items))
	case p.class == classStruct:
		return w.visitList(items, func(i int) *Plan { return p.fields[i].plan })
	case !isMap && (p.class == classSlice || p.class == classArray):
		return w.visitList(items, func(int) *Plan { return p.elem })
	}
	return w.skip(items) // the decoder rejects a wrong type
}

// chargeContainer accounts for the elements of a container. Struct fields and array elements are already
// included in the size of their parent.
func (w *typedWalk) chargeContainer(p *Plan, items int, isMap bool) error {
	var head, element int
	switch {
	case p.class == classAny && isMap:
		head = emptyMapSize
		element = anySize
	case p.class == classAny:
		head = anySliceSize
		element = anySize
	case p.isOpaque():
	case p.class == classMap && isMap:
		head = emptyMapSize
		element = p.key.size + p.elem.size
		items /= 2
	case p.class == classSlice && !isMap:
		element = p.elem.size
	}
	if err := w.charge(1, head); err != nil {
		return err
	}
	return w.charge(items, element)
}

func (w *typedWalk) visitList(n int, planAt func(i int) *Plan) error {
	for i := range n {
		if err := w.visit(planAt(i)); err != nil {
			return err
		}
	}
	return nil
}

func (w *typedWalk) visitMap(p *Plan, pairs int) error {
	for range pairs {
		w.inKey = true
		err := w.visit(p.key)
		w.inKey = false
		if err == nil {
			err = w.visit(p.elem)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// visitFields checks the fields of a struct.
func (w *typedWalk) visitFields(p *Plan, pairs int) (err error) {
	for ; pairs > 0 && err == nil; pairs-- {
		var f *field
		f, err = w.fieldByName(p)
		if f != nil {
			err = w.visit(f.plan)
		}
	}
	return err
}

// fieldByName consumes a name, and returns that field of the struct p. If there is none, it consumes the value
// too, and returns nil.
func (w *typedWalk) fieldByName(p *Plan) (*field, error) {
	start := w.off
	if err := w.skip(1); err != nil {
		return nil, err
	}
	name, ok := text(w.b[start:w.off])
	f := p.names[string(name)]
	switch {
	case f != nil:
		return f, nil
	case !ok:
		return nil, p.mismatchError(start, "a field without a name")
	case w.inKey:
		return nil, p.mismatchError(start, fmt.Sprintf("the field %q", name))
	}
	return nil, w.skip(1)
}
