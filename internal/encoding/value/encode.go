package value

import (
	"bytes"
	"reflect"
	"sync"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/inelpandzic/imdgo/internal/guard"
)

// maxPooledBytes is the size of the largest encoder or decoder buffer that is reused.
const maxPooledBytes = 64 << 10

type encoder struct {
	msgpack *msgpack.Encoder
	buf     bytes.Buffer
}

var encoderPool = sync.Pool{New: func() any { return &encoder{msgpack: msgpack.NewEncoder(nil)} }}

// Marshal returns the encoding of a message for other nodes, which decode it with Unmarshal.
func Marshal(v any) ([]byte, error) { return encode(reflect.ValueOf(v)) }

// encode returns the encoding of v. If a method of v panics, the encoder is not returned to the pool.
func encode(v reflect.Value) ([]byte, error) {
	e := encoderPool.Get().(*encoder)
	e.buf.Reset()
	e.msgpack.Reset(&e.buf) // every time, because a marshaler can change the options
	e.msgpack.UseCompactInts(true)
	e.msgpack.SetSortMapKeys(true)
	err := guard.Error(e.msgpack.EncodeValue(v))
	if e.buf.Cap() > maxPooledBytes {
		return e.buf.Bytes(), err
	}
	b := bytes.Clone(e.buf.Bytes())
	encoderPool.Put(e)
	return b, err
}
