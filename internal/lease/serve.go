package lease

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

const (
	// maxServing is the maximum memory of the requests of other nodes, in bytes. A request takes
	// requestCost for its goroutine, and twice its size.
	maxServing  = 32 << 20
	requestCost = 8 << 10
)

var (
	errNoMember  = errors.New("only members claim keys")
	errNotLeader = errors.New("this node does not lead the group")
	errBusy      = errors.New("too many requests for claims are waiting")
	errMalformed = errors.New("a malformed message about claims")
)

// Serve answers a request of another node. It implements [rpc.Handler].
func (c *Claims) Serve(in *rpc.Incoming, mayWait bool) bool {
	if !mayWait {
		return false
	}
	if b, err := c.serve(in); err != nil {
		in.Refuse(rpc.Failed, err)
	} else {
		in.Answer(b, true)
	}
	return true
}

func (c *Claims) serve(in *rpc.Incoming) ([]byte, error) {
	home := c.home.Replica()
	if home == nil || !slices.ContainsFunc(home.Servers(), func(s raft.Server) bool { return s.ID == in.ID() }) {
		return nil, errNoMember
	}
	cost := requestCost + 2*int64(len(in.Body))
	defer c.serving.Add(-cost)
	if c.serving.Add(cost) > maxServing {
		return nil, errBusy
	}
	number, payload := rpc.SplitMethod(in.Body)
	h := handlers[number]
	if h == nil {
		return nil, rpc.UnknownMethod(number)
	}
	return h(home.Context(), c, in, payload)
}

// handler decodes the payload of a request, serves it, and encodes the response.
type handler func(ctx context.Context, c *Claims, in *rpc.Incoming, payload []byte) ([]byte, error)

// handlers holds the handler of each method, by its number.
var handlers = map[uint8]handler{
	uint8(methodLookup):        route(methodLookup),
	uint8(methodAcquireLoad):   route(methodAcquireLoad),
	uint8(methodRenewLoad):     route(methodRenewLoad),
	uint8(methodReleaseLoad):   route(methodReleaseLoad),
	uint8(methodAcquireUpdate): route(methodAcquireUpdate),
	uint8(methodReleaseUpdate): route(methodReleaseUpdate),
}

func route[Req, Resp any, Q request[Req, Resp], R response[Resp]](method rpc.Method[Req, Resp]) handler {
	return func(ctx context.Context, c *Claims, in *rpc.Incoming, payload []byte) ([]byte, error) {
		q, r := method.Messages()
		if err := rpc.Decode(payload, rpc.MaxBody, q); err != nil {
			return nil, err
		}
		in.Release() // requests that wait must not keep Raft's messages out
		if err := handle(ctx, c, in.Origin, Q(q), R(r)); err != nil {
			return nil, err
		}
		return rpc.EncodeResponse(r)
	}
}

// server serves one request of a process.
type server struct {
	table   *table
	group   *group.Group // which this node leads
	process uint64
}

// handle serves the request of a process if this node leads the group, and fills in the empty response r.
func handle[Req, Resp any, Q request[Req, Resp], R response[Resp]](ctx context.Context, c *Claims, process uint64,
	q Q, r R) error {
	h := q.Header()
	if len(h.Map) > command.MaxName || !q.IsValid() {
		return errMalformed
	}
	g := c.group(h.Group)
	if g == nil {
		return errNotLeader
	}
	ctx, cancel := context.WithTimeout(ctx, q.Timeout())
	defer cancel()
	// A follower can apply an entry before its leader does. The next node must see that write.
	if replica := g.Replica(); replica == nil || !replica.IsLeader() || !replica.AwaitApplied(ctx, h.Index) {
		return errNotLeader
	}
	q.Serve(ctx, server{c.table, g, process}, r)
	_, r.Header().Index = g.Seen()
	return nil
}

func (q *lookupRequest) Serve(_ context.Context, s server, r *lookupResponse) {
	r.Version = s.group.State.Version()
	for _, key := range q.Keys {
		r.Changed = append(r.Changed, s.group.State.Key(q.Map, key).Changed)
	}
}

func (q *renewLoadRequest) Serve(_ context.Context, s server, _ *ack) {
	for _, key := range q.Keys {
		s.table.renewLoad(q.loadOf(key), owner{s.process, q.LeaseID}, q.Since, q.Age)
	}
}

func (q *releaseLoadRequest) Serve(_ context.Context, s server, _ *ack) {
	for i, key := range q.Keys {
		status := Found
		if len(q.Statuses) > 0 {
			status = q.Statuses[i]
		}
		s.table.end(q.loadOf(key), owner{s.process, q.LeaseID}, status)
	}
}

func (q *acquireUpdateRequest) Serve(ctx context.Context, s server, r *acquireUpdateResponse) {
	r.Status = s.table.awaitUpdate(ctx, q.updateOf(q.Key), owner{s.process, q.LeaseID})
}

func (q *releaseUpdateRequest) Serve(_ context.Context, s server, _ *ack) {
	s.table.end(q.updateOf(q.Key), owner{s.process, q.LeaseID}, Found)
}

// await waits until the claim may be free. It returns false if ctx ends first.
func (o *obstacle) await(ctx context.Context) bool {
	var expired <-chan time.Time
	if !o.until.IsZero() {
		expired = time.After(time.Until(o.until))
	}
	select {
	case <-o.changed:
	case <-expired:
	case <-ctx.Done():
		return false
	}
	return true
}

func (t *table) awaitUpdate(ctx context.Context, s subject, by owner) Verdict {
	t.end(s, by, Found)
	for {
		verdict, o := t.takeUpdate(s, by)
		if o == nil {
			return verdict
		}
		if !o.await(ctx) {
			t.leave(s, by)
			return Busy
		}
	}
}

// Serve responds to a waiting node as soon as one of its keys is no longer busy.
func (q *acquireLoadRequest) Serve(ctx context.Context, s server, r *acquireLoadResponse) {
	r.Statuses = make([]Verdict, len(q.Keys))
	for {
		r.Version, r.Released = s.group.State.Version(), s.table.ended()
		var first *obstacle
		for i := range q.Keys {
			var o *obstacle
			if r.Statuses[i], o = s.takeLoad(q, i); first == nil {
				first = o
			}
		}
		if !q.Wait || slices.ContainsFunc(r.Statuses, func(v Verdict) bool { return v != Busy }) || !first.await(ctx) {
			return
		}
	}
}

// takeLoad claims key i of a request, unless the key has a value.
func (s server) takeLoad(q *acquireLoadRequest, i int) (Verdict, *obstacle) {
	g, by := s.group, owner{s.process, q.LeaseID}
	l := loader{owner: by, maxAge: q.MaxAge, waits: q.Wait, ends: q.Released}
	isFound := func() bool {
		state, version := g.State.Key(q.Map, q.Keys[i]), uint64(0)
		if l.changed, l.now = state.Changed, state.Now; state.Value != nil && !g.Passed(state.Value.Deadline()) {
			version = state.Value.Version()
		}
		return len(q.Old) == 0 && version != 0 || len(q.Old) > 0 && version != q.Old[i]
	}
	if isFound() {
		return Found, nil
	}
	verdict, o := s.table.takeLoad(q.loadOf(q.Keys[i]), l)
	if verdict == Claimed && isFound() { // the former holder has stored its value in between
		s.table.end(q.loadOf(q.Keys[i]), by, Found)
		return Found, nil
	}
	return verdict, o
}
