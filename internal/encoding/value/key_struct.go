package value

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"reflect"
	"strings"
)

// A keyElement is one part of an encoded struct key: a tag, n as a varint, and for strings and byte arrays, n
// bytes. The tags let a node convert a key to and from JSON without its Go type.
type keyElement struct {
	tag  byte
	n    uint64
	data string
}

// The tags of elements. They are stored, so they must never change.
const (
	keyBool     = 'b'
	keyInteger  = '+' // signed or not, since JSON does not tell
	keyNegative = '-' // n is the complement of the integer
	keyString   = 's'
	keyBytes    = 'x'
)

func keyElementOfInt(n int64) keyElement {
	if n < 0 {
		return keyElement{tag: keyNegative, n: uint64(^n)}
	}
	return keyElement{tag: keyInteger, n: uint64(n)}
}

func keyElementOfData(tag byte, data string) keyElement {
	return keyElement{tag, uint64(len(data)), data}
}

func (e keyElement) append(b []byte) []byte {
	b = binary.AppendUvarint(append(b, e.tag), e.n)
	return append(b, e.data...)
}

// keyCut returns the first element of s, and the rest. If s is truncated, both are zero.
func keyCut(s string) (e keyElement, rest string) {
	if s == "" {
		return keyElement{}, ""
	}
	n, size := binary.Uvarint([]byte(s[1:min(len(s), 1+binary.MaxVarintLen64)]))
	if size <= 0 {
		return keyElement{}, ""
	}
	rest = s[1+size:]
	switch tag := s[0]; {
	case tag != keyString && tag != keyBytes:
		return keyElement{tag: tag, n: n}, rest
	case n <= uint64(len(rest)):
		return keyElement{tag, n, rest[:n]}, rest[n:]
	}
	return keyElement{}, ""
}

// A keyField locates an element in the memory of a key.
type keyField struct {
	tag          byte // never keyNegative
	signed       bool
	offset, size int
}

const keyMaxFields = 1024

func (t *keyType) appendFields(b []byte, key pointer) []byte {
	for _, f := range t.fields {
		var e keyElement
		switch p := key.add(f.offset); {
		case f.tag == keyString:
			e = keyElementOfData(keyString, p.string())
		case f.tag == keyBytes:
			e = keyElementOfData(keyBytes, sharedString(p.bytes(f.size)))
		case f.signed:
			e = keyElementOfInt(p.int(f.size))
		default:
			e = keyElement{tag: f.tag, n: p.uint(f.size)}
		}
		b = e.append(b)
	}
	return b
}

// setFields decodes s into key. If s is invalid, the result is a valid key with another encoding.
func (t *keyType) setFields(key pointer, s string) {
	for _, f := range t.fields {
		var e keyElement
		e, s = keyCut(s)
		switch p := key.add(f.offset); {
		case f.tag == keyString:
			p.setString(strings.Clone(e.data))
		case f.tag == keyBytes:
			copy(p.bytes(f.size), e.data)
		case f.tag == keyBool:
			p.setUint(f.size, e.n&1)
		case e.tag == keyNegative:
			p.setUint(f.size, ^e.n)
		default:
			p.setUint(f.size, e.n)
		}
	}
}

// A keyShape lists the JSON types of a key's elements.
type keyShape []byte

// keyShapeMask selects the hash of the shape in a [KeyKind].
const keyShapeMask KeyKind = 0xffff << 4

// with adds an element. Its size matters only if it is a byte array.
func (s keyShape) with(tag byte, size int) keyShape {
	switch tag {
	case keyNegative:
		return append(s, keyInteger)
	case keyBytes:
		return binary.AppendUvarint(append(s, tag), uint64(size))
	}
	return append(s, tag)
}

func (s keyShape) hash() KeyKind { return keyHash(s) & keyShapeMask }

func keyHash(b []byte) KeyKind {
	sum := sha256.Sum256(b)
	return KeyKind(binary.BigEndian.Uint64(sum[:]))
}

func keyTypeOfStruct(t reflect.Type) (keyType, error) {
	var w keyWalk
	if err := w.visit(t, "key", 0); err != nil {
		return keyType{}, fmt.Errorf("unsupported key type %s: %w", t, err)
	}
	var shape keyShape
	for _, f := range w.fields {
		shape = shape.with(f.tag, f.size)
	}
	const signatureMask = (1<<40 - 1) << 20
	return keyType{kind: keyStruct | shape.hash() | keyHash(w.signature)&signatureMask, fields: w.fields}, nil
}

func keyIsBytes(t reflect.Type) bool {
	return t.Kind() == reflect.Array && t.Elem().Kind() == reflect.Uint8
}

// A keyWalk flattens a struct or array type.
type keyWalk struct {
	fields    []keyField
	signature []byte // the path and kind of each part, which are the same on all platforms
}

func (w *keyWalk) visit(t reflect.Type, path string, offset int) error {
	w.signature = fmt.Appendf(w.signature, "%s %s\n", path, t.Kind())
	f := keyField{tag: keyInteger, offset: offset, size: int(t.Size())}
	switch t.Kind() {
	case reflect.Bool:
		f.tag = keyBool
	case reflect.String:
		f.tag = keyString
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		f.signed = true
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
	case reflect.Struct:
		return w.visitStruct(t, path, offset)
	case reflect.Array:
		return w.visitArray(t, path, offset)
	default:
		return fmt.Errorf("%s has type %s; use strings, integers and booleans", path, t)
	}
	return w.add(f)
}

func (w *keyWalk) visitStruct(t reflect.Type, path string, offset int) error {
	for f := range t.Fields() {
		if f.Name == "_" { // == ignores it too
			continue
		}
		if err := w.visit(f.Type, path+"."+f.Name, offset+int(f.Offset)); err != nil {
			return err
		}
	}
	return nil
}

func (w *keyWalk) visitArray(t reflect.Type, path string, offset int) error {
	var element keyWalk
	if err := element.visit(t.Elem(), path+"[]", offset); err != nil {
		return err
	}
	w.signature = fmt.Appendf(w.signature, "%d\n%s", t.Len(), element.signature)
	switch {
	case t.Size() == 0:
		return nil
	case keyIsBytes(t):
		return w.add(keyField{tag: keyBytes, offset: offset, size: t.Len()})
	}
	for i := range t.Len() {
		for _, f := range element.fields {
			f.offset += i * int(t.Elem().Size())
			if err := w.add(f); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *keyWalk) add(f keyField) error {
	if len(w.fields) == keyMaxFields {
		return fmt.Errorf("key has more than %d fields and elements", keyMaxFields)
	}
	w.fields = append(w.fields, f)
	return nil
}
