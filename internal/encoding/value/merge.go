package value

import (
	"bytes"
	"reflect"
	"slices"

	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

// Merge returns updated, an encoded struct, with the stored bytes restored for each top-level field that the
// type does not know or that is unchanged, so that an update by one release preserves the fields of another.
// Unless both values are structs that are stored by their fields, Merge returns updated as is. stored must have
// been decoded successfully. A plan that refuses renames drops some unknown zeros; see isRenamedZero.
func (p *Plan) Merge(stored, updated []byte) ([]byte, error) {
	refusesRenames := p.renames.refuses
	p = p.target()
	byName := isMap(stored[0]) && isMap(updated[0])
	byPosition := isArray(stored[0]) && isArray(updated[0])
	if p.class != classStruct || (!byName && !byPosition) {
		return updated, nil
	}
	merged := p.splitFields(updated)
	oldFields := p.splitFields(stored)
	var missing []*field
	if refusesRenames {
		missing = p.missingFields(oldFields)
	}
	for _, old := range oldFields {
		if old.field == nil {
			if !isRenamedZero(old.value, missing) {
				merged = append(merged, old)
			}
			continue
		}
		i := slices.IndexFunc(merged, func(e encodedField) bool { return e.field == old.field })
		var value []byte // nil if omitempty has dropped the field
		if i >= 0 {
			value = merged[i].value
		}
		unchanged, err := old.field.plan.decodeEqual(old.value, value)
		switch {
		case err != nil:
			return nil, err
		case !unchanged || old.field.inlined:
		case i >= 0:
			merged[i] = old
		default:
			merged = append(merged, old)
		}
	}
	b := appendContainer(make([]byte, 0, len(updated)), byName, len(merged))
	for _, e := range merged {
		b = append(b, e.name...)
		b = append(b, e.value...)
	}
	return b, nil
}

// decodeEqual reports whether two encodings decode to equal values. They can still differ, by unknown fields or as
// [Plan.Equal] describes. A nil encoding stands for the zero value.
func (p *Plan) decodeEqual(a, b []byte) (bool, error) {
	if bytes.Equal(a, b) {
		return true, nil
	}
	var decoded [2]any
	for i, encoded := range [][]byte{a, b} {
		variable := reflect.New(p.typ)
		decoded[i] = variable.Interface()
		if encoded == nil {
			continue
		}
		if err := p.decodeValue(encoded, pointerOf(variable)); err != nil {
			return false, err
		}
	}
	return reflect.DeepEqual(decoded[0], decoded[1]), nil
}

// encodedField is a field of an encoded struct.
type encodedField struct {
	field *field // nil if the type has no such field
	name  []byte // empty if the struct is an array
	value []byte
}

// splitFields splits a well-formed encoded struct.
func (p *Plan) splitFields(b []byte) (split []encodedField) {
	w := byteWalk{b: b}
	_, _ = w.next()
	for w.off < len(b) {
		var e encodedField
		start := w.off
		if isMap(b[0]) {
			_ = w.skip(1)
			e.name = b[start:w.off]
			name, _ := text(e.name)
			e.field = p.names[string(name)]
		} else if len(split) < len(p.fields) {
			e.field = &p.fields[len(split)]
		}
		start = w.off
		if err := w.skip(1); err != nil {
			break
		}
		e.value = b[start:w.off]
		split = append(split, e)
	}
	return split
}

func isArray(code byte) bool {
	return msgpcode.IsFixedArray(code) || code == msgpcode.Array16 || code == msgpcode.Array32
}

func isMap(code byte) bool {
	return msgpcode.IsFixedMap(code) || code == msgpcode.Map16 || code == msgpcode.Map32
}

// appendContainer appends the shortest header of a map with n pairs, or of an array with n elements.
func appendContainer(b []byte, isMap bool, n int) []byte {
	fixed := msgpcode.FixedArrayLow
	wide := msgpcode.Array16
	if isMap {
		fixed = msgpcode.FixedMapLow
		wide = msgpcode.Map16
	}
	switch {
	case n < 1<<4:
		return append(b, fixed|byte(n))
	case n < 1<<16:
		return append(b, wide, byte(n>>8), byte(n))
	}
	return append(b, wide+1, byte(n>>24), byte(n>>16), byte(n>>8), byte(n))
}
