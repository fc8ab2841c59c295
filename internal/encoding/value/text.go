package value

import (
	"bytes"
	"encoding"
	"net"
	"reflect"

	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"github.com/inelpandzic/imdgo/internal/guard"
)

// Suppose that an enum has no name for zero, or that the text of a price has two decimals and the price is 0.0125. Its
// text would lose such a value, so it is stored as its number.
//
// An earlier release cannot read that number. It can load a value again, but a written one may be the only copy. So a
// write keeps every text that decodes at all.

// numberPlan returns the plan of p without its text methods, or nil if its values are not numbers.
func numberPlan(p *Plan) *Plan {
	class := kindClasses[p.typ.Kind()]
	if p.mode != typed || class < classInt || class > classFloat {
		return nil
	}
	return &Plan{class: class, size: p.size, typ: p.typ}
}

// needsNumber reports whether v must be stored as its number, given the results of its MarshalText.
func (e *encoder) needsNumber(p *Plan, v reflect.Value, text []byte, marshalErr error) bool {
	switch {
	case marshalErr != nil: // a write returns the error
		return e.isLoaded
	case text == nil: // it is read as zero
		return e.isLoaded && !v.IsZero()
	}
	isEqual, err := p.readsBack(text, v)
	return err != nil || (e.isLoaded && !isEqual)
}

// readsBack reports whether text decodes to the number v.
func (p *Plan) readsBack(text []byte, v reflect.Value) (isEqual bool, err error) {
	defer guard.Catch("UnmarshalText", &err)
	decoded := reflect.New(p.typ)
	if err := p.unmarshal(cloneBytes(text), decoded.Interface()); err != nil {
		return false, err
	}
	return bytes.Equal(pointerOf(decoded).bytes(p.size), pointerOf(v.Addr()).bytes(p.size)), nil
}

// decodeNumber decodes a value that is stored as its number, and reports whether it could. It declines an integer that
// has a name. The writer had none for it, so a release has changed the enum, and it may now mean something else.
func (p *Plan) decodeNumber(encoded []byte, v reflect.Value) bool {
	size := p.number.decodeScalar(encoded, pointerOf(v.Addr()), false)
	return size > 0 && (v.CanFloat() || !p.hasName(v))
}

// hasName reports whether the number v has a text that decodes to it.
func (p *Plan) hasName(v reflect.Value) bool {
	text, err := v.Addr().Interface().(encoding.TextMarshaler).MarshalText()
	if err != nil || text == nil {
		return false
	}
	isEqual, err := p.readsBack(text, v)
	return err == nil && isEqual
}

// decodeString decodes a string into a type that has binary methods. Their results are stored as bytes, so the writer
// had a string in this place, which is a text. Only a whole value may be raw bytes; see [Encoding.Transcode].
func (p *Plan) decodeString(content []byte, v reflect.Value, isWhole bool) error {
	pointer := v.Addr().Interface()
	if u, ok := pointer.(encoding.TextUnmarshaler); ok {
		err := u.UnmarshalText(cloneBytes(content))
		if err == nil || !isWhole {
			return err
		}
		v.SetZero()
	}
	return p.unmarshal(cloneBytes(content), pointer)
}

var ipType = reflect.TypeFor[net.IP]()

// shortIPHeader starts the text of a net.IP of 4 bytes, which UnmarshalText would return with 16. The header is wider
// than the text needs, which an earlier release ignores.
var shortIPHeader = []byte{msgpcode.Bin16, 0}

func (p *Plan) isIP() bool { return p.mode == typed && p.isPlain(ipType) }

func (e *encoder) encodeShortIP(text []byte) error {
	e.buf.Write(shortIPHeader)
	e.buf.WriteByte(byte(len(text)))
	_, err := e.Write(text)
	return err
}

func decodeShortIP(text []byte, v reflect.Value) error {
	ip := v.Addr().Interface().(*net.IP)
	if err := ip.UnmarshalText(text); err != nil {
		return err
	}
	if short := ip.To4(); short != nil {
		*ip = cloneBytes(short)
	}
	return nil
}
