package rpc

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
)

// LargePolicy decides which requests above [MaxBody] a handler accepts. It is applied before memory
// is allocated for them.
type LargePolicy struct {
	// Limit is the maximum size of a request, in bytes.
	Limit int64
	// Admit reports whether the sender may send a large request. req.Body holds only the first 60 bytes. Like
	// a [Handler], Admit is first called with mayBlock false. If it cannot decide without blocking, it
	// returns wouldBlock and is called again on another goroutine. In that case the request is rejected as
	// [Busy] regardless of the result, so Admit must remember its decision for the sender's next attempt.
	Admit func(req *Incoming, mayBlock bool) (admitted, wouldBlock bool)
}

var errNotAdmitted = errors.New("sender may not send large requests")

// reassembly holds the large request that a connection is receiving. Only the connection's reader goroutine
// uses it, except for the atomic fields.
type reassembly struct {
	id        uint64    // the request ID
	remaining int64     // bytes yet to arrive; 0 if there is no request
	request   *Incoming // nil if the request was rejected; its fragments are then discarded

	holdsMemory atomic.Bool  // mirrors request != nil, for the health check
	received    atomic.Int64 // total bytes of fragments received on the connection
}

// take resets the reassembly, and returns its request or nil.
func (r *reassembly) take() *Incoming {
	req := r.request
	r.remaining = 0
	r.request = nil
	r.holdsMemory.Store(false)
	return req
}

// cancel discards an incomplete request.
func (r *reassembly) cancel() {
	if req := r.take(); req != nil {
		req.Release()
	}
}

// startLarge handles a typeLarge frame.
func (c *conn) startLarge(r *bufio.Reader, h header) error {
	a := &c.reassembly
	if a.remaining > 0 || h.size != 4+prefixSize {
		return fmt.Errorf("%w: unexpected first fragment (%d bytes; %d bytes of previous request outstanding)",
			errMalformed, h.size, a.remaining)
	}
	b := make([]byte, h.size)
	if _, err := io.ReadFull(r, b); err != nil {
		return err
	}
	size := int64(binary.BigEndian.Uint32(b))
	if size <= maxUnfragmented {
		return fmt.Errorf("%w: fragmented request is too small: %d bytes", errMalformed, size)
	}
	a.id = h.id
	a.remaining = size - prefixSize
	req := c.newIncoming(h)
	req.Body = b[4:]
	admitted := req.admitLarge(size)
	if admitted {
		req.Body = append(make([]byte, 0, size), req.Body...)
		a.request = req
		a.holdsMemory.Store(true)
	}
	c.reply(header{typ: typeAck}, 0, nil, false)
	return nil
}

// admitLarge reserves size bytes of memory for a large request. If the request is not allowed or does not
// fit, admitLarge rejects it and returns false.
func (in *Incoming) admitLarge(size int64) bool {
	pool := in.conn.peer.pool
	policy := pool.registration(topic{in.Group, in.Kind}).large
	reserved := in.reserve()
	switch {
	case !reserved:
		in.Reject(Busy, errBusy)
	case size <= MaxBody: // any sender could have sent as much in one frame
		return in.reserveBody(size)
	case policy.Admit == nil:
		in.Reject(NoGroup, errNoGroup)
	case size > policy.Limit:
		in.Reject(Failed, fmt.Errorf("%w: %d bytes (max %d)", ErrTooLarge, size, policy.Limit))
	default:
		switch admitted, wouldBlock := policy.Admit(in, false); {
		case wouldBlock:
			in.Go(func() {
				policy.Admit(in, true)
				in.Reject(Busy, errBusy)
			})
		case !admitted:
			in.Reject(Failed, errNotAdmitted)
		default:
			return in.reserveBody(size)
		}
	}
	return false
}

// reserveBody reserves memory for a body of the given size, or rejects the request and returns false.
func (in *Incoming) reserveBody(size int64) bool {
	pool := in.conn.peer.pool
	size -= 4 + prefixSize // reserved with the first frame
	in.chargedBytes += size
	used := pool.memory.Add(size)
	if used > pool.cfg.MaxMemory {
		in.Reject(Busy, errBusy)
		return false
	}
	return true
}

// continueLarge handles a typeFragment or typeCancel frame.
func (c *conn) continueLarge(r *bufio.Reader, h header) (err error) {
	a := &c.reassembly
	isExpected := a.remaining != 0 && h.id == a.id
	validSize := int64(h.size) <= a.remaining && (h.size == 0) == (h.typ == typeCancel)
	if !isExpected || !validSize {
		return fmt.Errorf("%w: unexpected fragment (type %d, %d bytes, request %d); want up to %d bytes of request %d",
			errMalformed, h.typ, h.size, h.id, a.remaining, a.id)
	}
	if h.typ == typeCancel {
		a.cancel()
		return nil
	}
	if req := a.request; req != nil {
		offset := len(req.Body)
		req.Body = req.Body[:offset+h.size]
		_, err = io.ReadFull(r, req.Body[offset:])
	} else {
		_, err = r.Discard(h.size)
	}
	if err != nil {
		return err
	}
	c.reply(header{typ: typeAck}, 0, nil, false)
	a.received.Add(int64(h.size))
	a.remaining -= int64(h.size)
	if a.remaining == 0 && a.request != nil {
		c.dispatch(a.take(), true)
	}
	return nil
}
