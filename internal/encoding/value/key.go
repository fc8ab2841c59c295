package value

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"reflect"
	"strconv"
	"strings"
)

// KeyKind identifies how a map's keys are encoded. The constants are stored in the log, so they must never
// change. The kind of a struct key also identifies its fields:
//
//	bits 0–3    keyStruct
//	bits 4–19   a hash of the shape, with which [ParseKey] checks its input without the Go type
//	bits 20–59  a hash of the names, order and kinds of the fields
type KeyKind uint64

// The kinds of keys.
const (
	String  KeyKind = 1 // the bytes of the string
	Int     KeyKind = 2 // a signed integer of any size: 8 bytes, big endian, with the sign bit flipped
	Uint    KeyKind = 3 // an unsigned integer of any size: 8 bytes, big endian
	Bytes16 KeyKind = 4 // the 16 bytes of an array

	keyStruct KeyKind = 5 // any other array, or a struct: a sequence of elements; see keyElement
)

// IsStruct reports whether the keys are structs, or arrays other than [16]byte.
func (k KeyKind) IsStruct() bool { return k&0xf == keyStruct }

// String returns the kind's name.
func (k KeyKind) String() string {
	switch k {
	case String:
		return "string"
	case Int:
		return "int"
	case Uint:
		return "uint"
	case Bytes16:
		return "[16]byte"
	}
	if k.IsStruct() {
		return "struct"
	}
	return fmt.Sprintf("KeyKind(%d)", uint64(k))
}

// Key is the constraint for key types. [NewKeyCodec] checks the rest.
type Key interface{ comparable }

const signBit = 1 << 63

// A KeyCodec encodes and decodes keys of type K. Two keys have the same encoding if and only if they are equal.
type KeyCodec[K Key] struct{ typ keyType }

// A KeyBuffer holds the encoding of a short key.
type KeyBuffer [128]byte

// NewKeyCodec returns the codec for K, or an error if K is not a supported key type.
func NewKeyCodec[K Key]() (KeyCodec[K], error) {
	t, err := keyTypeOf(reflect.TypeFor[K]())
	return KeyCodec[K]{t}, err
}

// Kind returns the kind of the keys.
func (c *KeyCodec[K]) Kind() KeyKind { return c.typ.kind }

// Encode returns the encoding of k. If k is a string, the result aliases it.
func (c *KeyCodec[K]) Encode(k K) string { return c.typ.encode(pointerTo(&k)) }

// EncodeIn is like Encode, but does not allocate if the encoding fits buf. The result may alias buf.
func (c *KeyCodec[K]) EncodeIn(buf *KeyBuffer, k K) string { return c.typ.encodeIn(buf, pointerTo(&k)) }

// AsString returns the encoding of k if K is a string type. It is inlined, and needs no buffer.
func (c *KeyCodec[K]) AsString(k K) (encoded string, ok bool) {
	if c.typ.kind != String {
		return "", false
	}
	return pointerTo(&k).string(), true
}

// Decode returns the key whose encoding is s. The key is a copy, because s may alias an entry, which a
// caller that retains the key would keep alive.
func (c *KeyCodec[K]) Decode(s string) (k K, err error) {
	err = c.typ.decode(pointerTo(&k), s)
	return k, err
}

// keyType is a [KeyCodec] without its type parameter, so that its code is compiled only once.
type keyType struct {
	kind   KeyKind
	size   int
	fields []keyField // for a struct key
}

func keyTypeOf(t reflect.Type) (keyType, error) {
	k := keyType{size: int(t.Size())}
	switch t.Kind() {
	case reflect.String:
		k.kind = String
	case reflect.Int, reflect.Int32, reflect.Int64:
		k.kind = Int
	case reflect.Uint, reflect.Uint32, reflect.Uint64:
		k.kind = Uint
	case reflect.Struct, reflect.Array:
		if !keyIsBytes(t) || t.Len() != 16 {
			return keyTypeOfStruct(t)
		}
		k.kind = Bytes16
	default:
		return k, fmt.Errorf("unsupported key type %s; use a string, a 32- or 64-bit integer, a struct or an array", t)
	}
	return k, nil
}

func (t *keyType) encode(p pointer) string {
	if t.kind == String {
		return p.string()
	}
	return strings.Clone(t.encodeIn(new(KeyBuffer), p))
}

func (t *keyType) encodeIn(buf *KeyBuffer, p pointer) string {
	b := buf[:0]
	switch t.kind {
	case String:
		return p.string()
	case Int:
		b = binary.BigEndian.AppendUint64(b, uint64(p.int(t.size))^signBit)
	case Uint:
		b = binary.BigEndian.AppendUint64(b, p.uint(t.size))
	case Bytes16:
		b = append(b, p.bytes(16)...)
	default:
		b = t.appendFields(b, p)
	}
	return sharedString(b)
}

func (t *keyType) decode(p pointer, s string) error {
	switch t.kind {
	case String:
		p.setString(strings.Clone(s))
		return nil
	case Int:
		p.setUint(t.size, decodeUint64(s)^signBit)
	case Uint:
		p.setUint(t.size, decodeUint64(s))
	case Bytes16:
		copy(p.bytes(16), s)
	default:
		t.setFields(p, s)
	}
	// This one check finds wrong lengths and tags, integers that overflow, and varints that are too long.
	if t.encodeIn(new(KeyBuffer), p) != s {
		return fmt.Errorf("decoding key: %d bytes are not a valid %v key of this type", len(s), t.kind)
	}
	return nil
}

// KeyText formats an encoded key: a string as is, an integer in decimal, 16 bytes as 32 hexadecimal
// digits, and a struct as a JSON array.
func KeyText(kind KeyKind, encoded string) string {
	switch kind {
	case Int:
		return strconv.FormatInt(int64(decodeUint64(encoded)^signBit), 10)
	case Uint:
		return strconv.FormatUint(decodeUint64(encoded), 10)
	case Bytes16:
		return hex.EncodeToString([]byte(encoded))
	}
	if kind.IsStruct() {
		return keyToJSON(encoded)
	}
	return encoded
}

// ParseKey is the inverse of KeyText. It also accepts 16 bytes with the hyphens of a UUID.
func ParseKey(kind KeyKind, text string) (encoded string, err error) {
	switch kind {
	case Int:
		n, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			return "", fmt.Errorf("key %.80q is not an integer", text)
		}
		return string(binary.BigEndian.AppendUint64(nil, uint64(n)^signBit)), nil
	case Uint:
		n, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			return "", fmt.Errorf("key %.80q is not an unsigned integer", text)
		}
		return string(binary.BigEndian.AppendUint64(nil, n)), nil
	case Bytes16:
		b, err := hex.DecodeString(strings.ReplaceAll(text, "-", ""))
		if err != nil || len(b) != 16 {
			return "", fmt.Errorf("key %.80q is not 32 hexadecimal digits", text)
		}
		return string(b), nil
	}
	if kind.IsStruct() {
		return keyFromJSON(kind, text)
	}
	return text, nil
}

func decodeUint64(s string) uint64 {
	var b [8]byte
	copy(b[:], s)
	return binary.BigEndian.Uint64(b[:])
}
