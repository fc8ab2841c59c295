package health

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

const (
	// requestTimeout bounds a request and its response.
	requestTimeout = 2 * time.Second
	// identifyTimeout bounds the check of which process is at a member's address.
	identifyTimeout = time.Second
	// minSlowLatency is the lowest round-trip time at which a member can be marked slow. A write can then
	// take four times as long: it needs two round trips to the member, and may be queued behind a batch that
	// also needs two.
	minSlowLatency = 500 * time.Millisecond
)

var errRestarted = errors.New("process has restarted and not yet rejoined")

// pingResponse is a follower's response to the leader's ping.
type pingResponse struct {
	DiskWait  time.Duration `msgpack:"disk"`      // age of the running disk write, or 0
	LastWrite time.Duration `msgpack:"lastWrite"` // duration of the last disk write
	// SlowPeers holds the round-trip times to other followers that exceed minSlowLatency.
	SlowPeers map[transport.NodeID]time.Duration `msgpack:"late"`
}

// call sends a request to a member.
func call(ctx context.Context, pool Pool, id transport.NodeID, kind rpc.Kind, body []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return pool.Call(ctx, id.Name(), rpc.Recipient{Incarnation: id.Incarnation(), Kind: kind}, rpc.Bytes(body))
}

// provesExit reports whether err proves that a process has exited: its address belongs to another process,
// or to none.
func provesExit(err error) bool {
	return errors.Is(err, errRestarted) || errors.Is(err, rpc.ErrWrongIncarnation) ||
		errors.Is(err, transport.ErrRefused)
}

// pinger measures the round-trip time to one member.
type pinger struct {
	metrics.Stopwatch
	inFlight     atomic.Bool               // a ping is in flight
	pendingSince atomic.Pointer[time.Time] // when the oldest pending ping was sent, or nil
}

// start records that a ping is being sent.
func (p *pinger) start() {
	now := time.Now()
	p.pendingSince.CompareAndSwap(nil, &now)
	p.Start()
}

// finish records the outcome of a ping. If the ping was lost, the stopwatch keeps running, so the measured
// latency grows until a later ping succeeds.
func (p *pinger) finish(err error) {
	switch {
	case provesExit(err):
		p.Reset()
	case err == nil, errors.As(err, new(*rpc.RejectedError)):
		p.Stop()
		p.pendingSince.Store(nil)
	}
	p.inFlight.Store(false)
}

// UnreachableSince returns the time since which a member has not responded to this node's pings. It reports
// false if no ping is outstanding. Once there are partitions, all members ping each other every tick,
// except that followers do not ping the leader.
func (tr *Tracker) UnreachableSince(id transport.NodeID) (time.Time, bool) {
	if p := tr.pingerOf(id); p != nil {
		if since := p.pendingSince.Load(); since != nil {
			return *since, true
		}
	}
	return time.Time{}, false
}

// pingerOf returns the pinger of a member, or nil.
func (tr *Tracker) pingerOf(id transport.NodeID) *pinger {
	l := tr.leadership.Load()
	if l == nil {
		tr.pings.mu.Lock()
		defer tr.pings.mu.Unlock()
		return tr.pings.pingers[id]
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, m := range l.members {
		if m.ID() == id {
			return &m.pinger
		}
	}
	return nil
}

// peerPings tracks a follower's pings to the other followers.
type peerPings struct {
	pool    Pool
	mu      sync.Mutex // guards pingers
	pingers map[transport.NodeID]*pinger
}

// update sets the peers to ping, and returns the latencies that exceed minSlowLatency.
func (p *peerPings) update(peers []transport.NodeID) map[transport.NodeID]time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	slowPeers := make(map[transport.NodeID]time.Duration)
	pingers := make(map[transport.NodeID]*pinger)
	for _, id := range peers {
		pingers[id] = cmp.Or(p.pingers[id], new(pinger))
		if wait := pingers[id].Read(); wait > minSlowLatency {
			slowPeers[id] = wait
		}
	}
	p.pingers = pingers
	return slowPeers
}

// send pings each peer without a ping in flight, and waits for the responses.
func (p *peerPings) send(ctx context.Context) {
	var calls panics.Group
	defer calls.CatchAndWait()
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, peer := range p.pingers {
		wasInFlight := peer.inFlight.Swap(true)
		if !wasInFlight {
			peer.start()
			calls.Go(func() {
				_, err := call(ctx, p.pool, id, rpc.KindPing, nil)
				peer.finish(err)
			})
		}
	}
}
