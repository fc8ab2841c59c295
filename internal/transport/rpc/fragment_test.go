package rpc

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
)

var admitAll = LargePolicy{Limit: 8 << 20, Admit: func(*Incoming, bool) (admitted, wait bool) { return true, false }}

// link is one direction of a network path whose buffers are unlimited, so writes never block.
type link struct {
	latency time.Duration
	rate    atomic.Int64 // bytes per second
}

func newLink(rate int64, latency time.Duration) *link {
	l := &link{latency: latency}
	l.rate.Store(rate)
	return l
}

// carry makes the connections that a node dials send over the link.
func (l *link) carry(cfg *Config) {
	dial := cfg.Dial
	cfg.Dial = func(ctx context.Context, addr string, transfer bool) (net.Conn, transport.Incarnation, error) {
		nc, remote, err := dial(ctx, addr, transfer)
		if err != nil {
			return nil, 0, err
		}
		c := &linkConn{Conn: nc, link: l, packets: make(chan packet, 1<<12)}
		c.ctx, c.cancel = context.WithCancel(context.Background())
		go c.deliver()
		return c, remote, nil
	}
}

type packet struct {
	data []byte
	due  time.Time
}

type linkConn struct {
	net.Conn
	*link
	packets chan packet
	busy    time.Time // when the link finishes transmitting what has been written
	ctx     context.Context
	cancel  context.CancelFunc
}

func (c *linkConn) Write(b []byte) (int, error) {
	if now := time.Now(); c.busy.Before(now) {
		c.busy = now
	}
	c.busy = c.busy.Add(time.Duration(len(b)) * time.Second / time.Duration(c.rate.Load()))
	c.packets <- packet{slices.Clone(b), c.busy.Add(c.latency)}
	return len(b), nil
}

func (c *linkConn) Close() error { c.cancel(); return c.Conn.Close() }

func (c *linkConn) deliver() {
	for c.ctx.Err() == nil {
		select {
		case <-c.ctx.Done():
		case p := <-c.packets:
			select {
			case <-c.ctx.Done():
			case <-time.After(time.Until(p.due)):
				_, _ = c.Conn.Write(p.data) // the reader notices a broken connection
			}
		}
	}
}

// numberedBody returns a body that starts with n, and whose other bytes depend on their position.
func numberedBody(n, size int) Bytes {
	b := append(make([]byte, 0, size), number(n)...)
	for i := range min(size-4, 251) {
		b = append(b, byte(n+i))
	}
	for len(b) < size {
		b = append(b, b[:min(len(b), size-len(b))]...)
	}
	return b
}

// inbox records the numbers of the requests to groups 1 and 2.
type inbox struct {
	mu  sync.Mutex // guards got
	got []int
}

func newInbox(t *testing.T, n *testNode, policy LargePolicy) *inbox {
	in := new(inbox)
	handle := func(req *Incoming, _ bool) bool {
		if !bytes.Equal(req.Body, numberedBody(numberOf(req.Body), len(req.Body))) {
			t.Errorf("request %d is corrupt", numberOf(req.Body))
		}
		in.mu.Lock()
		defer in.mu.Unlock()
		in.got = append(in.got, numberOf(req.Body))
		req.Respond(nil, false)
		return true
	}
	n.HandleLarge(1, 0, handle, policy)
	n.HandleLarge(2, 0, handle, policy)
	return in
}

func (in *inbox) numbers() []int {
	synctest.Wait()
	in.mu.Lock()
	defer in.mu.Unlock()
	return slices.Clone(in.got)
}

// pendingRequest is a request with a channel for its result.
type pendingRequest struct {
	Request
	result chan error
}

func sendNumbered(t *testing.T, s *Stream, n, size int) *pendingRequest {
	t.Helper()
	p := &pendingRequest{result: make(chan error, 1)}
	p.Request = Request{Body: numberedBody(n, size), Done: func(_ []byte, err error) { p.result <- err }}
	if err := s.Send(&p.Request, true); err != nil {
		t.Fatal(err)
	}
	return p
}

func (p *pendingRequest) await(t *testing.T) {
	t.Helper()
	select {
	case err := <-p.result:
		if err != nil {
			t.Fatal(err)
		}
	case <-time.After(time.Minute):
		t.Fatal("no response")
	}
}

// checkClean checks that the first connection is still in use, and that no request holds memory.
func checkClean(t *testing.T, n *network, a, b *testNode) {
	t.Helper()
	call(t, a, "b", "still usable")
	time.Sleep(time.Second)
	s := a.peer("b", true)
	s.mu.Lock()
	defer s.mu.Unlock()
	if dials, held, large := n.dials.Load(), b.memory.Load(), &s.conn.large; dials != 1 || held != 0 ||
		len(large.queue) != 0 || large.unacked != 0 {
		t.Errorf("%d connections; the receiver holds %d bytes; the sender has %d requests and %d unacknowledged bytes",
			dials, held, len(large.queue), large.unacked)
	}
}

func TestLargeRequestDelaysOnlySameGroupAndKind(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		a, b := n.add(t, "a", newLink(10e6, time.Millisecond).carry), n.add(t, "b")
		in := newInbox(t, b, admitAll)
		call(t, a, "b", "connect")
		s := a.Stream("b", Recipient{Group: 1})
		sendNumbered(t, s, 1, 10)
		sendNumbered(t, s, 4, MaxBody+1)
		sendNumbered(t, s, 5, MaxBody)
		sendNumbered(t, s, 6, 1<<20)
		s.Notify(numberedBody(7, 10))
		last := sendNumbered(t, a.Stream("b", Recipient{Group: 1}), 8, 10) // a new stream, as after a pipeline restart
		sendNumbered(t, a.Stream("b", Recipient{Group: 2}), 2, 10)
		if _, err := a.Call(t.Context(), "b", Recipient{Group: 1}, numberedBody(3, 10)); err != nil {
			t.Fatal(err)
		}
		last.await(t)
		if got := in.numbers(); !slices.Equal(got, []int{1, 2, 3, 4, 5, 6, 7, 8}) {
			t.Errorf("the requests arrived in the order %v, want 1 to 8", got)
		}
		checkClean(t, n, a, b)
	})
}

// Interleaving calls with fragments is not enough: without the window, a heartbeat would wait behind the
// fragments in the link's buffers.
func TestLargeRequestFillsLinkWithoutDelayingCalls(t *testing.T) {
	for name, c := range map[string]struct {
		before, rate int64 // bytes per second for an earlier request, and for this one
		latency      time.Duration
		size         int
	}{
		"1 Mbit/s":               {125e3, 125e3, time.Millisecond, 1 << 20},
		"25 Mbit/s":              {3e6, 3e6, time.Millisecond, 4 << 20},
		"a long distance":        {2e6, 2e6, 150 * time.Millisecond, 8 << 20},
		"a fast link slows down": {1e9, 3e6, time.Millisecond, 4 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, n *network) {
				l := newLink(c.before, c.latency)
				a, b := n.add(t, "a", l.carry), n.add(t, "b")
				newInbox(t, b, admitAll)
				s := a.Stream("b", Recipient{Group: 1})
				for range 2 { // on a new connection, and with the window of the previous request
					call(t, a, "b", "connect")
					start, req := time.Now(), sendNumbered(t, s, 1, c.size)
					for len(req.result) == 0 {
						sent := time.Now()
						call(t, a, "b", "heartbeat")
						if delay := time.Since(sent) - c.latency; delay > 2*maxQueueDelay {
							t.Fatalf("a call was delayed by %v, want at most 2*maxQueueDelay", delay)
						}
					}
					req.await(t)
					if ideal := time.Duration(c.size) * time.Second / time.Duration(c.rate); time.Since(start) >
						ideal*11/10+10*c.latency {
						t.Errorf("request took %v, want about %v", time.Since(start), ideal)
					}
					l.rate.Store(c.rate)
				}
				checkClean(t, n, a, b)
			})
		})
	}
}

// Other Raft groups fill the link's buffers with frames that are not flow-controlled. The large request does
// not cause the resulting delay, so it must not shrink its window and yield the whole link to them.
func TestLargeRequestGetsShareOfSaturatedLink(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		const rate, size, competing = 3e6, 1 << 20, 4
		a, b := n.add(t, "a", newLink(rate, time.Millisecond).carry), n.add(t, "b")
		newInbox(t, b, admitAll)
		call(t, a, "b", "connect")
		start, large := time.Now(), sendNumbered(t, a.Stream("b", Recipient{Group: 1}), 1, size)
		time.Sleep(5 * time.Millisecond) // its first round trip finds the link idle
		other := a.Stream("b", Recipient{Group: 2})
		for outstanding := []*pendingRequest(nil); len(large.result) == 0; outstanding = outstanding[1:] {
			for len(outstanding) < competing*(256<<10)/maxUnfragmented {
				outstanding = append(outstanding, sendNumbered(t, other, 2, maxUnfragmented))
			}
			outstanding[0].await(t)
		}
		large.await(t)
		if fair := (competing + 1) * size * time.Second / rate; time.Since(start) > fair*3/2 {
			t.Errorf("request took %v, want about %v, the time with an equal share of the link",
				time.Since(start), fair)
		}
	})
}

func TestCanceledLargeRequestsAreNotDelivered(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		a, b := n.add(t, "a", newLink(1e6, time.Millisecond).carry), n.add(t, "b")
		in := newInbox(t, b, admitAll)
		s := a.Stream("b", Recipient{Group: 1})
		halfSent := sendNumbered(t, s, 1, 2<<20)
		sendNumbered(t, s, 2, 10)
		queued := sendNumbered(t, s, 3, 2<<20)
		last := sendNumbered(t, s, 4, 10)
		time.Sleep(time.Second)
		if s.Progress() == 0 || b.memory.Load() < 2<<20 {
			t.Fatal("the first request is not being sent")
		}
		s.Cancel(&halfSent.Request)
		s.Cancel(&queued.Request)
		last.await(t)
		if got := in.numbers(); !slices.Equal(got, []int{2, 4}) || s.Progress() != 0 {
			t.Errorf("received requests %v with Progress() = %d, want [2 4] and 0", got, s.Progress())
		}
		sendNumbered(t, s, 5, MaxBody+1).await(t)
		checkClean(t, n, a, b)
	})
}

func TestHalfSentRequestIsResentOnNextConnection(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		a, b := n.add(t, "a", newLink(1e6, time.Millisecond).carry), n.add(t, "b")
		in := newInbox(t, b, admitAll)
		s := a.Stream("b", Recipient{Group: 1})
		sendNumbered(t, s, 1, 2<<20)
		last := sendNumbered(t, s, 2, 10)
		time.Sleep(time.Second)
		n.breakAll()
		last.await(t)
		if got := in.numbers(); !slices.Equal(got, []int{1, 2}) || b.memory.Load() != 0 {
			t.Errorf("received requests %v with %d bytes still charged, want [1 2] and 0", got, b.memory.Load())
		}
	})
}

func TestLargeRequestIsRejectedAtItsFirstFrame(t *testing.T) {
	const size = 2 << 20
	for name, c := range map[string]struct {
		policy LargePolicy
		memory int64
		want   Code
	}{
		"no policy":       {LargePolicy{}, 2 * size, NoGroup},
		"above the limit": {LargePolicy{size - 1, admitAll.Admit}, 2 * size, Failed},
		"no memory":       {admitAll, size, Busy},
		"not admitted": {LargePolicy{size, func(*Incoming, bool) (bool, bool) { return false, false }},
			2 * size, Failed},
		"admission must wait": {LargePolicy{size, func(_ *Incoming, mayBlock bool) (bool, bool) {
			return mayBlock, !mayBlock
		}}, 2 * size, Busy},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, n *network) {
				a := n.add(t, "a", newLink(1e6, time.Millisecond).carry)
				b := n.add(t, "b", func(cfg *Config) { cfg.MaxMemory = c.memory })
				in := newInbox(t, b, c.policy)
				s, start := a.Stream("b", Recipient{Group: 1}), time.Now()
				large, small := sendNumbered(t, s, 1, size), sendNumbered(t, s, 2, 10)
				var rejected *RejectedError
				if err := <-large.result; !errors.As(err, &rejected) || rejected.Code != c.want {
					t.Errorf("got %v, want code %d", err, c.want)
				}
				small.await(t)
				if time.Since(start) > maxQueueDelay || !slices.Equal(in.numbers(), []int{2}) {
					t.Errorf("received requests %v after %v, want [2] within maxQueueDelay",
						in.numbers(), time.Since(start))
				}
				checkClean(t, n, a, b)
			})
		})
	}
}

func frameOf(h header, body []byte) []byte {
	b, _ := finishFrame(append(appendHeader(nil, h), body...), 0) // callers stay within MaxBody
	return b
}

func firstFrame(group uint16, id uint64, size uint32) []byte {
	return frameOf(header{typ: typeLarge, group: group, id: id},
		append(binary.BigEndian.AppendUint32(nil, size), make([]byte, prefixSize)...))
}

func fragmentFrame(id uint64, size int) []byte {
	return frameOf(header{typ: typeFragment, id: id}, make([]byte, size))
}

// dialRaw connects to b as the node a, and discards what b sends. closed is closed with the connection.
func dialRaw(t *testing.T, n *network) (nc net.Conn, closed chan struct{}) {
	nc, _, err := n.dial(transport.NewIncarnation(), "b", false)
	if err != nil {
		t.Fatal(err)
	}
	closed = make(chan struct{})
	go func() { _, _ = io.Copy(io.Discard, nc); close(closed) }()
	if _, err := nc.Write(helloOf(1, "a")); err != nil {
		t.Fatal(err)
	}
	return nc, closed
}

func TestMalformedFragmentsCloseConnection(t *testing.T) {
	first := firstFrame(1, 1, MaxBody+1)
	for name, frames := range map[string][][]byte{
		"a fragment without a start":  {fragmentFrame(0, 1)},
		"a cancel without a start":    {frameOf(header{typ: typeCancel}, nil)},
		"an unsolicited ack":          {frameOf(header{typ: typeAck}, nil)},
		"a short start":               {frameOf(header{typ: typeLarge}, []byte{1})},
		"a request that is not large": {firstFrame(1, 1, maxUnfragmented)},
		"two concurrent requests":     {first, firstFrame(1, 2, MaxBody+1)},
		"another request's fragment":  {first, fragmentFrame(2, 1)},
		"an empty fragment":           {first, fragmentFrame(1, 0)},
		"more than announced":         {first, fragmentFrame(1, MaxBody)},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, n *network) {
				b := n.add(t, "b")
				in := newInbox(t, b, admitAll)
				nc, closed := dialRaw(t, n)
				start := time.Now()
				_, _ = nc.Write(slices.Concat(frames...)) // fails if b closes first
				<-closed
				if got := in.numbers(); len(got) != 0 || time.Since(start) != 0 || b.memory.Load() != 0 {
					t.Errorf("closed after %v with requests %v and %d bytes charged, want 0s, none and 0",
						time.Since(start), got,
						b.memory.Load())
				}
			})
		})
	}
}

// A slowly sent request that holds all of the pool's memory must not block heartbeats, and its connection
// must soon be closed.
func TestSlowlySentRequestClosesConnection(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		b, c := n.add(t, "b", func(c *Config) { c.MaxMemory = 1<<20 + requestOverhead + 4 + prefixSize }), n.add(t, "c")
		newInbox(t, b, admitAll)
		nc, _ := dialRaw(t, n)
		start := time.Now()
		_, err := nc.Write(firstFrame(1, 1, 1<<20))
		synctest.Wait()
		if b.memory.Load() < 1<<20 {
			t.Fatal("the request was not admitted")
		}
		for err == nil && time.Since(start) <= stallTimeout+checkInterval {
			call(t, c, "b", "heartbeat")
			time.Sleep(100 * time.Millisecond)
			_, err = nc.Write(fragmentFrame(1, 100))
		}
		synctest.Wait()
		if err == nil || b.memory.Load() != 0 {
			t.Errorf("after %v, Write returned %v with %d bytes charged; want an error and 0",
				time.Since(start), err, b.memory.Load())
		}
	})
}

// The peer keeps the connection alive but acknowledges no fragments. Unless the connection is closed, later
// requests of the same group and kind would wait forever.
func TestMissingAcknowledgementClosesConnection(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		b := n.add(t, "b")
		nc, _ := dialRaw(t, n)
		synctest.Wait()
		sendNumbered(t, b.Stream("a", Recipient{}), 1, 1<<20)
		var err error
		for start := time.Now(); err == nil; _, err = nc.Write(frameOf(header{typ: typePong}, nil)) {
			if time.Since(start) > stallTimeout+2*checkInterval {
				t.Fatal("the connection is still open")
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
}

// FuzzFragments sends and cancels requests of all sizes on two streams. Those that are not canceled
// must arrive intact and in order on the first connection.
func FuzzFragments(f *testing.F) {
	f.Add([]byte{0, 200, 0, 1, 1, 255, 1, 0, 3, 20, 2, 0, 0, 75})
	f.Add([]byte{0, 76, 0, 74, 2, 0, 0, 90, 3, 255, 1, 100, 2, 3})
	f.Fuzz(func(t *testing.T, steps []byte) {
		inBubble(t, func(t *testing.T, n *network) {
			a, b := n.add(t, "a", newLink(10e6, time.Millisecond).carry), n.add(t, "b")
			in := newInbox(t, b, admitAll)
			streams := []*Stream{a.Stream("b", Recipient{Group: 1}), a.Stream("b", Recipient{Group: 2})}
			var sent []*pendingRequest
			for steps = steps[:min(len(steps), 40)]; len(steps) >= 2; steps = steps[2:] {
				switch action, detail := steps[0]%4, int(steps[1]); {
				case action < 2:
					sent = append(sent, sendNumbered(t, streams[action], len(sent), 4+detail<<12))
				case action == 2 && len(sent) > 0:
					req := sent[detail%len(sent)]
					req.stream.Cancel(&req.Request)
				default:
					time.Sleep(time.Duration(detail) * 100 * time.Microsecond)
				}
			}
			for _, req := range sent {
				if !req.canceled {
					req.await(t)
				}
			}
			call(t, a, "b", "after the forgotten requests")
			checkClean(t, n, a, b)
			for _, s := range streams {
				got := slices.DeleteFunc(in.numbers(), func(i int) bool { return sent[i].stream != s })
				if !slices.IsSorted(got) {
					t.Errorf("the requests of a stream arrived in the order %v, want ascending order", got)
				}
			}
		})
	})
}

// The response to the small request is the only evidence that the route has become longer, and it arrives while
// fragments are in flight.
func TestWindowOpensAfterRouteHasBecomeLonger(t *testing.T) {
	inBubble(t, func(t *testing.T, n *network) {
		l := newLink(1e9, time.Millisecond)
		a, b := n.add(t, "a", l.carry), n.add(t, "b")
		newInbox(t, b, admitAll)
		call(t, a, "b", "connect")
		call(t, a, "b", "heartbeat")
		synctest.Wait()
		l.latency = 200 * time.Millisecond
		s := a.Stream("b", Recipient{Group: 1})
		start := time.Now()
		sendNumbered(t, s, 1, 100)
		sendNumbered(t, s, 2, 1<<20).await(t)
		if took := time.Since(start); took > 8*l.latency {
			t.Errorf("the request took %v, want at most 8 round trips of %v", took, l.latency)
		}
	})
}

func TestOnlyRecentlyFastLinkSkipsFragmentation(t *testing.T) {
	const size = 100 << 10
	for name, c := range map[string]struct {
		rate  int64
		pause time.Duration
		want  int
	}{
		"fast":          {1e9, 0, maxWindow / size},
		"fast long ago": {1e9, maxQueueDelay, 0},
		"slow":          {fastRate / 2, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, n *network) {
				a, b := n.add(t, "a", newLink(c.rate, time.Millisecond).carry), n.add(t, "b")
				newInbox(t, b, admitAll)
				s := a.Stream("b", Recipient{Group: 1})
				sendNumbered(t, s, 1, 1<<20).await(t)
				time.Sleep(c.pause)
				acks := func() uint64 {
					s.peer.mu.Lock()
					defer s.peer.mu.Unlock()
					return s.peer.conn.large.acks
				}
				before := acks()
				whole := 0
				for ; whole <= c.want; whole++ {
					sendNumbered(t, s, 1, size).await(t)
					if acks() != before {
						break
					}
				}
				if whole != c.want {
					t.Errorf("%d requests were sent whole, want %d", whole, c.want)
				}
			})
		})
	}
}
