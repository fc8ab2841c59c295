package rpc

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/transport"
)

const (
	// stallTimeout is the timeout for one write of a transfer, for the acknowledgement of a fragment, and for
	// receiving minProgress bytes of a transfer or a large request.
	stallTimeout = 10 * time.Second
	// minProgress is the number of bytes that must arrive per stallTimeout.
	minProgress = 64 << 10
	// transferResponseTimeout bounds the wait for the response after the content has been sent.
	transferResponseTimeout = time.Minute
	// transferBufferSize is the size of one write.
	transferBufferSize = 64 << 10
)

// Transfer sends a request followed by size bytes of content on a dedicated connection, and returns the
// response. It is for content that is too large to buffer, such as a snapshot. A failed transfer is not
// retried.
func (p *Pool) Transfer(ctx context.Context, addr string, to Recipient, body Body, content io.Reader,
	size int64) ([]byte, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.ctx, cancel)()
	nc, remote, err := p.dialTransfer(ctx, addr, to.Incarnation)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnreachable, err)
	}
	defer nc.Close()
	defer panics.AfterDone(p.cfg.Fail, ctx, func() { _ = nc.Close() })()
	if to.Incarnation != 0 && to.Incarnation != remote {
		return nil, fmt.Errorf("%w: %s is incarnation %s, not %s", ErrWrongIncarnation, addr, remote, to.Incarnation)
	}
	hello := p.hello(0, 0).appendTo(nil)
	request := appendHeader(hello, header{typ: typeTransfer, kind: to.Kind, group: to.Group, id: uint64(size)})
	if body != nil {
		request = body.AppendTo(request)
	}
	request, err = finishFrame(request, len(hello))
	if err != nil {
		return nil, err
	}
	w := bufio.NewWriterSize(stallWriter{nc}, transferBufferSize)
	_, err = w.Write(request)
	if err == nil {
		_, err = io.CopyN(w, content, size)
	}
	var resp []byte
	if flushErr := w.Flush(); err == nil || flushErr != nil {
		// A peer that does not need the content closes the connection early, but its response can still be
		// read.
		_ = nc.SetReadDeadline(time.Now().Add(transferResponseTimeout))
		var respErr error
		resp, respErr = readResponse(nc)
		if flushErr == nil || respErr == nil || errors.As(respErr, new(*RejectedError)) {
			err = respErr
		}
	}
	if err != nil {
		err = fmt.Errorf("sending %d bytes to %s: %w", size, addr, errors.Join(ctx.Err(), err))
	}
	return resp, err
}

// stallWriter fails a write if the peer reads nothing for stallTimeout.
type stallWriter struct{ net.Conn }

// Write implements io.Writer.
func (w stallWriter) Write(b []byte) (int, error) {
	if err := w.SetWriteDeadline(time.Now().Add(stallTimeout)); err != nil {
		return 0, err
	}
	return w.Conn.Write(b)
}

func readResponse(r io.Reader) ([]byte, error) {
	h, body, err := readFrame(r)
	switch {
	case err != nil:
		return nil, err
	case h.typ == typeRejection:
		return nil, parseRejection(body)
	case h.typ != typeResponse:
		return nil, fmt.Errorf("%w: got frame type %d, want a response", errMalformed, h.typ)
	}
	return body, nil
}

func readFrame(r io.Reader) (header, []byte, error) {
	var b [headerSize]byte
	if _, err := io.ReadFull(r, b[:]); err != nil {
		return header{}, nil, err
	}
	h, err := parseHeader(b[:])
	if err != nil {
		return h, nil, err
	}
	body := make([]byte, h.size)
	_, err = io.ReadFull(r, body)
	return h, body, err
}

// ServeTransfer serves the transfer on an inbound connection. The handler runs on the calling goroutine with
// mayBlock true, and may respond after it has returned.
func (p *Pool) ServeTransfer(nc net.Conn, remote transport.Incarnation) {
	defer nc.Close()
	defer panics.AfterDone(p.cfg.Fail, p.ctx, func() { _ = nc.Close() })()
	r := bufio.NewReaderSize(&progressReader{Conn: nc, timeLeft: stallTimeout}, transferBufferSize)
	other, err := p.acceptHello(nc, r)
	var f header
	var body []byte
	if err == nil {
		f, body, err = readFrame(r)
	}
	size := int64(f.id)
	if err != nil || f.typ != typeTransfer || size < 0 {
		p.cfg.Log.Debug("invalid transfer header", "from", nc.RemoteAddr(), "type", f.typ, "size", size, "error", err)
		return
	}
	c := &conn{Conn: nc, peer: newPeer(p, other.addr), remote: Sender{other.addr, remote, other.origin}}
	content := &contentReader{r: r, reading: make(chan struct{}, 1)}
	content.remaining.Store(size)
	req := &Incoming{Sender: c.remote, Group: f.group, Kind: f.kind, Body: body, Content: content, Size: size,
		conn: c, chargedBytes: int64(f.size) + transferBufferSize}
	handle := p.registration(topic{f.group, f.kind}).handle
	reserved := req.reserve()
	switch {
	case !reserved:
		req.Reject(Busy, errBusy)
	case handle == nil:
		req.Reject(NoGroup, errNoGroup)
	default:
		handle(req, true)
	}
	// The peer closes the connection once it has the response or stops waiting for it.
	limit := transferResponseTimeout
	if content.remaining.Load() > 0 {
		limit = helloTimeout // the handler did not read all of the content, so do not wait long
	}
	deadline := time.Now().Add(limit)
	_ = nc.SetReadDeadline(deadline)
	content.reading <- struct{}{}
	_ = nc.SetReadDeadline(deadline) // again, because the handler's read may have moved it
	_, _ = io.CopyN(io.Discard, nc, transferBufferSize)
	<-content.reading
	req.Release()
	c.peer.mu.Lock()
	defer c.peer.mu.Unlock()
	c.closed.Store(true)
	c.releaseResponses(c.responseBytes)
}

// contentReader reads the content of a transfer. A handler may still be reading after the transfer is over.
type contentReader struct {
	r         io.Reader
	remaining atomic.Int64 // unread bytes of the content
	// reading is a semaphore for reads from the connection. A second reader of a TLS connection would wait for a
	// mutex, which stops the clock of a synctest bubble, so that the first one never returns.
	reading chan struct{}
}

// Read implements io.Reader.
func (c *contentReader) Read(b []byte) (int, error) {
	left := c.remaining.Load()
	if left == 0 {
		return 0, io.EOF
	}
	c.reading <- struct{}{}
	defer func() { <-c.reading }()
	n, err := c.r.Read(b[:min(int64(len(b)), left)])
	c.remaining.Add(-int64(n))
	return n, err
}

// progressReader fails if it takes longer than stallTimeout to read minProgress bytes. Only the time spent in
// Read counts.
type progressReader struct {
	net.Conn
	received int           // bytes read since the timeout was last reset
	timeLeft time.Duration // time left to read minProgress bytes
}

// Read implements io.Reader.
func (r *progressReader) Read(b []byte) (int, error) {
	start := time.Now()
	if err := r.SetReadDeadline(start.Add(r.timeLeft)); err != nil {
		return 0, err
	}
	n, err := r.Conn.Read(b)
	r.timeLeft -= time.Since(start)
	r.received += n
	if r.received >= minProgress {
		r.received = 0
		r.timeLeft = stallTimeout
	}
	return n, err
}
