package value

import "fmt"

// Suppose that 57 structs point to each other, without a cycle. A shared part is encoded once for each path that leads
// to it, so those few structs would take gigabytes before their size is known. The encoder therefore stops at a limit.

// MaxBytes is the largest limit that can be configured for an encoded value.
const MaxBytes = 16 << 20

// A LimitError reports that the encoding of a value exceeds Limit bytes.
type LimitError struct{ Limit int }

func (e LimitError) Error() string { return fmt.Sprintf("value is more than %d bytes", e.Limit) }

// checkLimit returns a [LimitError] if the encoder has written more than its limit.
func (e *encoder) checkLimit() error {
	if e.buf.Len() > e.limit {
		return LimitError{e.limit}
	}
	return nil
}

// Write implements [io.Writer]. It copies at most one byte beyond the limit, so that the encoding fails even if a
// marshaler ignores the error.
func (e *encoder) Write(b []byte) (int, error) {
	room := e.limit - e.buf.Len()
	if len(b) <= room {
		return e.buf.Write(b)
	}
	n, _ := e.buf.Write(b[:max(room+1, 0)]) // a Buffer returns no error
	return n, LimitError{e.limit}
}

// WriteByte implements [io.ByteWriter]. Without it, msgpack would allocate a wrapper.
func (e *encoder) WriteByte(b byte) error {
	if err := e.checkLimit(); err != nil {
		return err
	}
	return e.buf.WriteByte(b)
}
