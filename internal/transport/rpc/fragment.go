package rpc

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"
)

// A stream's request above maxUnfragmented is a large request. It is sent as a typeLarge frame with its size
// (4 bytes) and its first prefixSize bytes, followed by typeFragment frames with the rest. A
// typeCancel frame abandons it. Each direction of a connection carries one large request at a time,
// and other frames pass between its fragments.
//
// A frame that has been written still delays later ones while it waits in the buffers of the kernel
// and the network. So the receiver acknowledges each typeLarge and typeFragment frame with a
// typeAck, and the sender limits the unacknowledged bytes to a window.
//
// The window adapts only after the fact, so a large write can still cause an election: on a link that is both slow
// and long, or on one that suddenly becomes much slower. It can also take maxIdleRTTAge to adapt to a longer route.
// And if writes saturate a slow link to many followers for longer than that, their windows can grow too large.
const (
	// maxUnfragmented is the size of the largest stream request that is never fragmented. At 1 MB/s,
	// a request of MaxBody bytes to two followers would delay their heartbeats beyond the leader's lease.
	maxUnfragmented = 16 << 10
	// prefixSize is the number of request bytes in the typeLarge frame, which LargePolicy.Admit can inspect.
	prefixSize = 60
	// maxQueueDelay is the target for how long a heartbeat waits behind a full window of fragments.
	maxQueueDelay = 100 * time.Millisecond
	// minWindow is the smallest window, in bytes. It is also the initial one, because the speed of a new
	// connection is unknown.
	minWindow = 16 << 10
	// maxWindow is the largest window, in bytes. It bounds the delay if a fast link suddenly becomes slow.
	maxWindow          = 512 << 10
	fragmentsPerWindow = 4
	// maxGrowth limits the window to this multiple of the bytes that were in flight when the acknowledged
	// fragment was sent. The round-trip time alone can overestimate the link, because traffic shapers let
	// short bursts pass at full speed.
	maxGrowth = 4
	// bypassPerWindow sets a lower bound for the window: 1/bypassPerWindow of the bytes of other frames
	// that were written during a fragment's round trip. Other frames are not flow-controlled. On a
	// saturated link, they would otherwise inflate the round-trip time, shrink the window to minWindow, and
	// starve the large request.
	bypassPerWindow = 4
	// probeInterval is how often the round-trip time is measured again while the window is at its minimum.
	probeInterval = time.Second
	// maxIdleRTTAge is how long the duration of a request serves as an upper bound of the round-trip time. A probe
	// needs that bound, because it includes the wait behind other connections.
	maxIdleRTTAge = 5 * time.Second
	// A link that has just delivered fastRate bytes per second earns a credit of maxWindow bytes, which expires
	// after maxQueueDelay. Requests no larger than a full fragment use it to skip fragmentation, whose extra
	// system calls would lower the write rate.
	fastRate = 20 << 20
)

// fragmenter sends a connection's large requests. It is guarded by peer.mu.
type fragmenter struct {
	queue    []*largeRequest // the first one is being sent
	inFlight []fragment      // oldest first
	unacked  int             // total size of inFlight
	window   int             // limit for unacked, in bytes
	baseRTT  time.Duration   // the round-trip time without queued fragments
	probedAt time.Time       // when the last probe was sent; see needsProbe
	acks     uint64          // number of acknowledgements received
	bypassed int64           // total bytes written in frames other than fragments

	credit     int // in bytes; see fastRate
	creditedAt time.Time

	ackedAt time.Time     // when the last acknowledgement arrived
	idleRTT time.Duration // the duration of the last request, such as a heartbeat, that met no fragments
	idleAt  time.Time     // when that request was sent
}

// largeRequest is a large request that has not been sent completely.
type largeRequest struct {
	header
	unsent     [][]byte // the parts of the body that have yet to be sent
	remaining  int      // their total size; 0 if the request is canceled
	started    bool     // the typeLarge frame has been sent
	heldFrames []byte   // later frames of the same group and kind, which must not overtake the request
}

// appendUnsent moves the next n bytes of the body to out.
func (req *largeRequest) appendUnsent(out []byte, n int) []byte {
	req.remaining -= n
	for n > len(req.unsent[0]) {
		out = append(out, req.unsent[0]...)
		n -= len(req.unsent[0])
		req.unsent = req.unsent[1:]
	}
	out = append(out, req.unsent[0][:n]...)
	req.unsent[0] = req.unsent[0][n:]
	return out
}

// fragment is an unacknowledged frame of a large request.
type fragment struct {
	size       int
	bytesAhead int   // unacknowledged bytes when it was sent
	bypassed   int64 // fragmenter.bypassed when it was sent
	sentAt     time.Time
	aheadSince time.Time // when the first of bytesAhead was sent; sentAt if there were none
}

// isNeeded reports whether a request with a body of the given size must be sent in fragments.
func (f *fragmenter) isNeeded(h header, size int) bool {
	if h.typ != typeOrdered || size <= maxUnfragmented {
		return false
	}
	hasCredit := size <= f.credit && time.Since(f.creditedAt) < maxQueueDelay
	return !hasCredit || size > maxWindow/fragmentsPerWindow || len(f.queue) > 0
}

// add queues a request whose body is the concatenation of parts.
func (f *fragmenter) add(h header, parts ...[]byte) {
	req := &largeRequest{header: h, unsent: parts}
	for _, part := range parts {
		req.remaining += len(part)
	}
	f.queue = append(f.queue, req)
}

// recordResponse records the response to a request that was sent at the given time. Any fragments ahead of that
// request would have been acknowledged in the meantime.
func (f *fragmenter) recordResponse(sentAt time.Time) {
	if sentAt.After(f.ackedAt) {
		f.idleRTT = time.Since(sentAt)
		f.idleAt = sentAt
	}
}

// last returns the last queued request with the group and kind of t, or nil.
func (f *fragmenter) last(t topic) *largeRequest {
	for _, req := range slices.Backward(f.queue) {
		if t == (topic{req.group, req.kind}) {
			return req
		}
	}
	return nil
}

func (f *fragmenter) fragmentSize() int { return f.window / fragmentsPerWindow }

// needsProbe reports whether to drain the window, and measure baseRTT with a fragment of prefixSize bytes. A route
// that has become longer looks like a full queue, and would keep a busy connection at minWindow forever.
func (f *fragmenter) needsProbe() bool {
	return f.window == minWindow && time.Since(f.probedAt) > probeInterval+4*f.baseRTT
}

// ready reports whether a fragment is waiting, and fits into the window.
func (f *fragmenter) ready() bool {
	if len(f.queue) == 0 {
		return false
	}
	if f.needsProbe() {
		return f.unacked == 0
	}
	return f.unacked+f.fragmentSize() <= f.window
}

// appendNext appends at most one fragment to out. It cancels requests that are no longer outstanding.
func (f *fragmenter) appendNext(out []byte, outstanding map[uint64]*Request) []byte {
	f.bypassed += int64(len(out))
	for _, req := range f.queue {
		if outstanding[req.id] == nil {
			req.unsent = nil
			req.remaining = 0
		}
	}
	for sent := false; !sent && f.ready(); {
		req := f.queue[0]
		sent = req.remaining > 0
		if sent {
			out = f.appendFragment(out, req)
		} else if req.started {
			out = appendHeader(out, header{typ: typeCancel, id: req.id})
		}
		if req.remaining == 0 {
			out = append(out, req.heldFrames...)
			f.queue = slices.Delete(f.queue, 0, 1)
		}
	}
	return out
}

func (f *fragmenter) appendFragment(out []byte, req *largeRequest) []byte {
	offset := len(out)
	n := min(req.remaining, f.fragmentSize())
	if f.unacked == 0 && f.needsProbe() {
		n = min(n, prefixSize)
		f.probedAt = time.Now()
	}
	if req.started {
		out = appendHeader(out, header{typ: typeFragment, id: req.id})
	} else {
		n = prefixSize
		out = appendHeader(out, header{typ: typeLarge, kind: req.kind, group: req.group, id: req.id})
		out = binary.BigEndian.AppendUint32(out, uint32(req.remaining))
	}
	out, _ = finishFrame(req.appendUnsent(out, n), offset) // a fragment is smaller than MaxBody
	req.started = true
	f.inFlight = append(f.inFlight, fragment{size: n, bytesAhead: f.unacked, bypassed: f.bypassed, sentAt: time.Now()})
	f.inFlight[len(f.inFlight)-1].aheadSince = f.inFlight[0].sentAt
	f.unacked += n
	return out
}

// acknowledge handles the acknowledgement of the oldest fragment and resizes the window. The new window is
// the number of bytes that the link delivers in a round trip plus maxQueueDelay, but no less than the bound
// set by bypassPerWindow.
func (f *fragmenter) acknowledge() error {
	if len(f.inFlight) == 0 {
		return fmt.Errorf("%w: unsolicited acknowledgement", errMalformed)
	}
	oldest := f.inFlight[0]
	f.inFlight = slices.Delete(f.inFlight, 0, 1)
	f.unacked -= oldest.size
	f.acks++
	rtt := max(time.Since(oldest.sentAt), time.Microsecond)
	delivered := oldest.bytesAhead + oldest.size
	if rtt < f.baseRTT || delivered == prefixSize { // re-measure with each request's first frame: routes change
		f.baseRTT = rtt
	}
	if time.Since(f.idleAt) < maxIdleRTTAge { // a first frame may have waited behind other connections' fragments
		f.baseRTT = min(f.baseRTT, f.idleRTT)
	}
	f.ackedAt = time.Now()
	if delivered > maxUnfragmented && float64(delivered) >= fastRate*rtt.Seconds() {
		f.credit = maxWindow
		f.creditedAt = time.Now()
	}
	target := f.baseRTT + maxQueueDelay
	// The link needed at most rtt for the delivered bytes. If they were sent together, the latency does not count,
	// so that the window also opens quickly over a distance.
	transmission := min(rtt, max(time.Since(oldest.aheadSince)-f.baseRTT, time.Microsecond))
	growth := min(float64(target)/float64(transmission), maxGrowth)
	share := (f.bypassed - oldest.bypassed) / bypassPerWindow
	estimate := int(min(max(int64(float64(delivered)*growth), share, minWindow), maxWindow))
	if rtt > target || estimate > f.window { // a timely acknowledgement may only grow the window
		f.window = estimate
	}
	return nil
}

// overdue reports whether a fragment has been unacknowledged for stallTimeout.
func (f *fragmenter) overdue() bool {
	return len(f.inFlight) > 0 && time.Since(f.inFlight[0].sentAt) > stallTimeout
}

// handleAck handles a typeAck frame, and reports whether the caller has become the connection's writer and
// must call flush.
func (c *conn) handleAck() (isWriter bool, err error) {
	c.peer.mu.Lock()
	defer c.peer.mu.Unlock()
	if err := c.large.acknowledge(); err != nil {
		return false, err
	}
	return c.claimWriter(), nil
}

// Progress returns 0 unless a large request of the stream's group and kind is still being sent. While one
// is, the result changes whenever the peer acknowledges a fragment.
func (s *Stream) Progress() uint64 {
	pr := s.peer
	pr.mu.Lock()
	defer pr.mu.Unlock()
	if pr.conn == nil || pr.conn.large.last(topic{s.to.Group, s.to.Kind}) == nil {
		return 0
	}
	return 1 + pr.conn.large.acks
}
