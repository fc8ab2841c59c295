package health

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

const (
	// askTimeout bounds a request with its answer.
	askTimeout = 2 * time.Second
	// identifyTimeout bounds the question which process is at the address of a member.
	identifyTimeout = time.Second
	// minLate is the shortest wait that can make a member slow. A write can wait for the same
	// member four times: for two round trips, behind a batch that takes as long.
	minLate = 500 * time.Millisecond
)

var errRestarted = errors.New("the process at this address has restarted, and has not joined yet")

// pingResponse is the answer to the leader's ping.
type pingResponse struct {
	Disk      time.Duration                   `msgpack:"disk"`      // see Process.DiskWait
	LastWrite time.Duration                   `msgpack:"lastWrite"` // see Process.DiskWait
	Late      map[raft.ServerID]time.Duration `msgpack:"late"`      // the members that take longer than minLate
}

// call sends a request to a member.
func call(ctx context.Context, hub Hub, id raft.ServerID, kind rpc.Kind, body []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	addr, incarnation, _ := transport.SplitAddress(raft.ServerAddress(id))
	return hub.Call(ctx, addr, rpc.Recipient{Incarnation: incarnation, Kind: kind}, rpc.Bytes(body))
}

// hasEnded reports whether an error proves that a process has ended: another one is at its address,
// or none.
func hasEnded(err error) bool {
	return errors.Is(err, errRestarted) || errors.Is(err, rpc.ErrGone) || errors.Is(err, syscall.ECONNREFUSED)
}

// pinger measures how long one member takes to answer.
type pinger struct {
	metrics.Stopwatch
	open       atomic.Bool               // a ping is on its way
	unanswered atomic.Pointer[time.Time] // when the first ping since the last response was sent; nil: none
}

// start records that a ping is being sent.
func (p *pinger) start() {
	now := time.Now()
	p.unanswered.CompareAndSwap(nil, &now)
	p.Start()
}

// end takes the outcome of a ping. If the ping got lost, the wait goes on.
func (p *pinger) end(err error) {
	switch {
	case hasEnded(err):
		p.Reset()
	case err == nil, errors.As(err, new(*rpc.RefusedError)):
		p.Stop()
		p.unanswered.Store(nil)
	}
	p.open.Store(false)
}

// UnreachableSince returns since when a member has not responded to this node's pings. It reports
// false if no ping is outstanding. Once there are partitions, all members ping each other every
// tick, except that followers do not ping the leader.
func (r *Roster) UnreachableSince(id raft.ServerID) (time.Time, bool) {
	if p := r.pingerOf(id); p != nil {
		if since := p.unanswered.Load(); since != nil {
			return *since, true
		}
	}
	return time.Time{}, false
}

// pingerOf returns the pinger of a member, or nil.
func (r *Roster) pingerOf(id raft.ServerID) *pinger {
	l := r.leading.Load()
	if l == nil {
		r.pings.mu.Lock()
		defer r.pings.mu.Unlock()
		return r.pings.to[id]
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, m := range l.members {
		if m.NodeID == string(id) {
			return &m.ping
		}
	}
	return nil
}

// pings has the pings of a follower to the other followers.
type pings struct {
	hub Hub
	mu  sync.Mutex // guards to
	to  map[raft.ServerID]*pinger
}

// late returns the servers that take long to answer, and forgets all nodes but the servers.
func (p *pings) late(servers []raft.Server) map[raft.ServerID]time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	late, to := make(map[raft.ServerID]time.Duration), make(map[raft.ServerID]*pinger)
	for _, s := range servers {
		to[s.ID] = cmp.Or(p.to[s.ID], new(pinger))
		if wait := to[s.ID].Read(); wait > minLate {
			late[s.ID] = wait
		}
	}
	p.to = to
	return late
}

// send pings each server that has no open ping, and waits for the answers.
func (p *pings) send(ctx context.Context) {
	var pinging panics.Group
	defer pinging.End()
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, to := range p.to {
		if !to.open.Swap(true) {
			to.start()
			pinging.Go(func() {
				_, err := call(ctx, p.hub, id, rpc.KindPing, nil)
				to.end(err)
			})
		}
	}
}
