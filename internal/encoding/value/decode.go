package value

import (
	"errors"
	"fmt"
	"io"
	"reflect"
	"sync"

	"github.com/vmihailenco/msgpack/v5"
)

var errInExtension = errors.New("msgpack would read the payload of an extension as a value")

// decoder reads bytes that passed checkFor.
type decoder struct {
	msgpack *msgpack.Decoder
	in      reader
}

var decoderPool = sync.Pool{New: func() any { return &decoder{msgpack: msgpack.NewDecoder(nil)} }}

// Unmarshal decodes a message of another node into v, which points to a zero value. max is the
// maximum size of the message. A wrong message returns an error. It never causes a panic, and takes
// little more memory than a right one.
func Unmarshal(b []byte, max int, v any) error {
	if len(b) > max {
		return fmt.Errorf("a message of %d bytes, the maximum is %d", len(b), max)
	}
	return decode(b, reflect.ValueOf(v).Elem(), spareInMessage)
}

// spareInMessage is the memory that a decoded message may take beyond maxGrowth times its size.
const spareInMessage = 1 << 20

// decode decodes b into v, which is settable and zero. For spare, see checkFor.
//
// A panic becomes an error, because b can come from another node: msgpack panics, for example, on a
// nil in place of a time.Time. After an error, decode does not use the decoder again, because
// msgpack does not reset its state.
func decode(b []byte, v reflect.Value, spare int) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("msgpack panicked: %v", p)
		}
	}()
	s := shapeOf(v.Type())
	if err := checkFor(s, b, spare); err != nil {
		return err
	}
	d := decoderPool.Get().(*decoder)
	d.in = reader{b: b}
	d.msgpack.Reset(&d.in)
	d.msgpack.SetMapDecoder(decodeMap)
	if err := d.msgpack.DecodeValue(v); err != nil {
		return err
	}
	if unread := len(b) - d.in.off; unread != 0 {
		return fmt.Errorf("%d bytes were not read", unread)
	}
	normalizeIn(v, s)
	d.in = reader{}
	if len(b) <= maxPooled { // the decoder keeps a buffer of the size of the longest string
		decoderPool.Put(d)
	}
	return nil
}

// reader reads bytes that passed Check, and fails if msgpack takes the payload of an extension for
// a value.
//
// Check does not look into the payload of an extension. Where msgpack expects a map, it skips the
// head of an extension and decodes the payload as a map, without any check of its size and depth.
// msgpack reads codes with ReadByte and payloads with Read, so a ReadByte in a payload shows the
// mistake.
type reader struct {
	b    []byte
	off  int
	next int // offset of the next token
	ext  int // offset of the payload if the current token is an extension, else next
}

func (r *reader) ReadByte() (byte, error) {
	if r.off >= len(r.b) {
		return 0, io.EOF
	}
	for r.next <= r.off {
		r.advance()
	}
	if r.off >= r.ext {
		return 0, errInExtension
	}
	c := r.b[r.off]
	r.off++
	return c, nil
}

func (r *reader) advance() {
	t, _ := scan(r.b[r.next:])
	r.ext = r.next + t.size
	if t.ext > 0 {
		r.ext = r.next + t.ext
	}
	r.next += t.size
}

func (r *reader) UnreadByte() error {
	if r.off == 0 {
		return errors.New("nothing to unread")
	}
	r.off--
	return nil
}

func (r *reader) Read(p []byte) (int, error) {
	if r.off >= len(r.b) && len(p) > 0 {
		return 0, io.EOF
	}
	n := copy(p, r.b[r.off:])
	r.off += n
	return n, nil
}
