package lease

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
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
	var q request
	if err := value.Unmarshal(in.Body, rpc.MaxBody, &q); err != nil {
		return nil, err
	}
	in.Release() // requests that wait must not keep Raft's messages out
	a, err := c.answer(home.Context(), in.Origin, &q)
	if err != nil {
		return nil, err
	}
	return value.Marshal(&a)
}

// isValid reports whether a node can have sent the request.
func (q *request) isValid() bool {
	n := len(q.Keys)
	return q.Step >= look && q.Step <= endUpdate && n > 0 && n <= MaxKeys && (q.Step < update || n == 1) &&
		len(q.Map) <= command.MaxName && (len(q.Old) == 0 || len(q.Old) == n) &&
		(len(q.Verdicts) == 0 || len(q.Verdicts) == n) &&
		!slices.ContainsFunc(q.Keys, func(key string) bool { return len(key) > command.MaxKey })
}

func (q *request) subject(i int) subject { return subject{q.Group, q.Step >= update, q.Map, q.Keys[i]} }

// answer answers the request of a process, if this node leads the group.
func (c *Claims) answer(ctx context.Context, process uint64, q *request) (a Answer, err error) {
	if !q.isValid() {
		return a, errMalformed
	}
	g := c.group(q.Group)
	if g == nil {
		return a, errNotLeader
	}
	limit := maxWait
	if q.Step == update {
		limit = Patience
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	// A follower can apply an entry before its leader does. The next node must see that write.
	if r := g.Replica(); r == nil || !r.IsLeader() || !r.AwaitApplied(ctx, q.Index) {
		return a, errNotLeader
	}
	by := owner{process, q.Ticket}
	switch q.Step {
	case look:
		a.Now = g.State.Version()
		for _, key := range q.Keys {
			a.Changed = append(a.Changed, g.State.Key(q.Map, key).Changed)
		}
	case load, awaitLoad:
		a = c.awaitLoads(ctx, g, by, q)
	case renewLoad:
		for i := range q.Keys {
			c.table.renewLoad(q.subject(i), by, q.Since, q.Age)
		}
	case endLoad, endUpdate:
		for i := range q.Keys {
			verdict := Found
			if q.Step == endLoad && len(q.Verdicts) > 0 {
				verdict = q.Verdicts[i]
			}
			c.table.end(q.subject(i), by, verdict)
		}
	case update:
		a.Verdicts = []Verdict{c.awaitUpdate(ctx, q.subject(0), by)}
	}
	_, a.Index = g.Seen()
	return a, nil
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

func (c *Claims) awaitUpdate(ctx context.Context, s subject, by owner) Verdict {
	c.table.end(s, by, Found)
	for {
		verdict, o := c.table.takeUpdate(s, by)
		if o == nil {
			return verdict
		}
		if !o.await(ctx) {
			c.table.leave(s, by)
			return Busy
		}
	}
}

// awaitLoads claims keys for a load. A node that waits gets its answer as soon as one of its keys
// is not busy any more.
func (c *Claims) awaitLoads(ctx context.Context, g *group.Group, by owner, q *request) Answer {
	for {
		a := Answer{Verdicts: make([]Verdict, len(q.Keys)), Now: g.State.Version(), Ends: c.table.ended()}
		var first *obstacle
		for i := range q.Keys {
			var o *obstacle
			if a.Verdicts[i], o = c.takeLoad(g, by, q, i); first == nil {
				first = o
			}
		}
		if q.Step == load || slices.ContainsFunc(a.Verdicts, func(v Verdict) bool { return v != Busy }) ||
			!first.await(ctx) {
			return a
		}
	}
}

// takeLoad claims key i of a request, unless the key has a value.
func (c *Claims) takeLoad(g *group.Group, by owner, q *request, i int) (Verdict, *obstacle) {
	l := loader{owner: by, maxAge: q.MaxAge, waits: q.Step == awaitLoad, ends: q.Ends}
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
	verdict, o := c.table.takeLoad(q.subject(i), l)
	if verdict == Claimed && isFound() { // the former holder has stored its value in between
		c.table.end(q.subject(i), by, Found)
		return Found, nil
	}
	return verdict, o
}
