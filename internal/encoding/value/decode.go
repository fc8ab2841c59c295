package value

import (
	"errors"
	"fmt"
	"io"
	"reflect"
	"sync"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/inelpandzic/imdgo/internal/guard"
)

var errInExtension = errors.New("unexpected msgpack extension type")

// decoder decodes one value. It validates each part of the input before it lets msgpack decode that part by
// reflection.
type decoder struct {
	msgpack *msgpack.Decoder
	in      reader
	walk    typedWalk
	// checkAt is the value of walk.remaining below which the whole input must be checked before more memory
	// is allocated; see decoder.mayAllocate.
	checkAt uint64
	root    *shape
	slack   int
}

var decoderPool = sync.Pool{New: func() any { return &decoder{msgpack: msgpack.NewDecoder(nil)} }}

// Unmarshal decodes a peer's message of at most limit bytes into v, which must point to a zero value. A
// malformed message results in an error. It never causes a panic, and takes little more memory than a valid
// one.
func Unmarshal(b []byte, limit int, v any) error {
	if len(b) > limit {
		return fmt.Errorf("message of %d bytes exceeds the maximum of %d", len(b), limit)
	}
	return decode(b, reflect.ValueOf(v).Elem(), messageSlack)
}

// messageSlack is the memory, in bytes, that a decoded message may take in addition to maxGrowth times its
// encoded size.
const messageSlack = 1 << 20

// decode decodes b into v, which is settable and zero. slack is the memory, in bytes, that the result may
// take beyond maxGrowth times len(b).
func decode(b []byte, v reflect.Value, slack int) error {
	return decodeWith(&plan{shape: shapeOf(v.Type())}, b, v, slack)
}

// decodeWith is like decode, but uses p, the precomputed decoding [plan] for v's type.
//
// It converts a panic into an error, because b can come from another node: msgpack panics, for example, on
// a nil in place of a time.Time. After an error, the decoder is not reused, because msgpack does not reset
// its state.
func decodeWith(p *plan, b []byte, v reflect.Value, slack int) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("msgpack panicked: %s", guard.Sprint(p))
		}
	}()
	d := decoderPool.Get().(*decoder)
	d.in, d.walk, d.root, d.slack = unguardedReader(b, 0), newTypedWalk(b, slack), p.shape, slack
	d.checkAt = d.walk.remaining - maxUncheckedBytes
	d.msgpack.Reset(&d.in)
	d.msgpack.SetMapDecoder(decodeMap)
	if err := d.decode(p, v); err != nil {
		return guard.Error(err)
	}
	d.walk.off = d.in.off
	if err := d.walk.end(); err != nil {
		return err
	}
	d.in.b, d.walk.b = nil, nil
	if len(b) <= maxPooledBytes { // the decoder keeps a buffer as large as the longest string
		decoderPool.Put(d)
	}
	return nil
}

// delegate checks the next value, and lets msgpack decode it by reflection.
func (d *decoder) delegate(s *shape, v reflect.Value) error {
	b, start := d.in.b, d.in.off
	d.walk.off, d.walk.hasExt = start, false
	if err := d.walk.visit(s); err != nil {
		return err
	}
	end := d.walk.off
	if end < len(b) {
		if err := d.mayAllocate(); err != nil {
			return err
		}
	}
	d.in = unguardedReader(b[:end], start) // a type's own decoder must not reach unchecked bytes
	if d.walk.hasExt {
		d.in.next = start
	}
	if err := d.msgpack.DecodeValue(v); err != nil {
		return err
	}
	if unread := end - d.in.off; unread != 0 {
		return fmt.Errorf("%d bytes were not read", unread)
	}
	d.in = unguardedReader(b, end)
	normalizeIn(v, s)
	return nil
}

// maxUncheckedBytes is the memory in bytes that a value may take before all of its input is checked.
const maxUncheckedBytes = 32 << 10

// mayAllocate must be called between accounting for memory and allocating it. It checks the whole
// input once the value turns out to be large, so that rejecting an input never takes much memory.
func (d *decoder) mayAllocate() error {
	if d.walk.remaining >= d.checkAt {
		return nil
	}
	d.checkAt = 0
	return checkFor(d.root, d.walk.b, d.slack)
}

// reader reads input that passed Check, and fails if msgpack mistakes an extension's payload for a value.
//
// Check does not inspect the payload of an extension. Where msgpack expects a map, it skips an extension's
// header and decodes the payload as a map, without checking its size or depth. msgpack reads codes with
// ReadByte and payloads with Read, so a ReadByte inside a payload reveals the mistake.
type reader struct {
	b    []byte
	off  int
	next int // offset of the next token
	ext  int // offset of the current extension's payload; equal to next for other tokens
}

// unguardedReader returns a reader that does not check for extensions. It is for input that contains none,
// and for plans, which never let msgpack read one.
func unguardedReader(b []byte, off int) reader {
	return reader{b: b, off: off, next: len(b), ext: len(b)}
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
