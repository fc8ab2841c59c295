package lease

import (
	"context"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// Ask sends a request to a node, and returns nil if the node has answered as the leader.
type Ask = func(ctx context.Context, addr string, incarnation transport.Incarnation) error

// Route calls ask for the nodes that may lead a group, until one of them has answered. It returns
// an error if none does.
type Route func(ctx context.Context, ask Ask) error

// Client claims keys of one map in one group.
type Client struct {
	claims *Claims
	group  *group.Group
	route  Route
	name   string
}

// Home returns the client for a replicated map. It asks only the leader that this node knows, and
// does not wait for an election.
func (c *Claims) Home(name string) *Client {
	return c.Client(c.home, name, func(ctx context.Context, ask Ask) error {
		leader, ok := c.home.KnownLeader()
		if !ok {
			return errs.ErrNoLeader
		}
		hub, _ := leader.Origin.Hub(leader.Incarnation)
		if !leader.Origin.Leads(leader.Incarnation) && !isConnected(hub, leader) {
			return errs.ErrNoLeader // its process has probably ended
		}
		return ask(ctx, leader.Addr, leader.Incarnation)
	})
}

func isConnected(hub *rpc.Hub, to forward.Leader) bool {
	_, connected := hub.Heard(to.Addr)
	return connected == to.Incarnation
}

// Client returns the client for a map in a group.
func (c *Claims) Client(g *group.Group, name string, route Route) *Client {
	return &Client{c, g, route, name}
}

// call adds the header to a request, sends it to the leader, and waits at most for limit.
func call[Req, Resp any, Q request[Req, Resp], R response[Resp]](ctx context.Context, c *Client, limit time.Duration,
	method rpc.Method[Req, Resp], q Req) (r Resp, err error) {
	defer errs.Catch(c.claims.fail, &err)
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	*Q(&q).Header() = requestHeader{Group: c.group.Number(), Map: c.name}
	err = c.route(ctx, func(ctx context.Context, addr string, leader transport.Incarnation) error {
		r = *new(Resp)
		return exchange(ctx, c, addr, leader, method, Q(&q), R(&r))
	})
	if err == nil && c.group != c.claims.home {
		c.group.Saw(R(&r).Header().Index) // so the next read sees the state of the response
	}
	return r, err
}

// exchange sends a request to one node, and fills in the empty response r.
func exchange[Req, Resp any, Q request[Req, Resp], R response[Resp]](ctx context.Context, c *Client, addr string,
	leader transport.Incarnation, method rpc.Method[Req, Resp], q Q, r R) error {
	home := c.claims.home.Replica()
	if home == nil {
		return errNoMember
	}
	if cluster, index := c.group.Seen(); c.group != c.claims.home || cluster == home.Cluster() {
		q.Header().Index = index
	}
	if home.Leads(leader) {
		return handle(ctx, c.claims, c.group.Origin, q, r)
	}
	body, err := rpc.EncodeRequest(uint8(method), q)
	if err != nil {
		return err
	}
	hub, to := home.Hub(leader)
	to.Kind = Kind
	encoded, err := hub.Call(ctx, addr, to, body)
	if err == nil {
		err = rpc.Decode(encoded, rpc.MaxBody, r)
	}
	if err == nil && !q.Matches(r) {
		err = errMalformed
	}
	return err
}

// CatchUp waits until reads on this node see the state of an answer. It returns false if that takes
// longer than limit.
func (c *Client) CatchUp(ctx context.Context, limit time.Duration, a *Answer) bool {
	if c.group != c.claims.home {
		return true // the read asks another node if necessary
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	r := c.group.Replica()
	return r != nil && r.AwaitApplied(ctx, a.Index)
}

// Look asks when some keys have last changed.
func (c *Client) Look(ctx context.Context, limit time.Duration, keys []string) (Answer, error) {
	r, err := call(ctx, c, limit, methodLookup, lookupRequest{Keys: keys})
	return Answer{Changed: r.Changed, Now: r.Version, Index: r.Index}, err
}

// Load is one attempt to get missing values. Only one goroutine may use it.
type Load struct {
	*Client
	patience, maxAge time.Duration
	ticket           uint64
	began            time.Time
	waits            bool   // there has been an answer
	ends             uint64 // of the first answer
}

// Load begins an attempt. patience bounds the wait for an answer of the leader. If another load has
// already taken maxAge, this one does not wait for it.
func (c *Client) Load(patience, maxAge time.Duration) *Load {
	return &Load{Client: c, patience: patience, maxAge: maxAge, ticket: c.claims.tickets.Add(1), began: time.Now()}
}

// Claim claims keys. The first call returns at once. A later call waits for a while if all keys are
// Busy. For a refresh, old has the versions of the entries.
func (l *Load) Claim(ctx context.Context, keys []string, old []uint64) (Answer, error) {
	q := acquireLoadRequest{LeaseID: l.ticket, Keys: keys, Old: old, Wait: l.waits, Released: l.ends}
	q.MaxAge = max(l.maxAge, l.maxAge+time.Since(l.began)) // the sum may overflow
	limit := l.patience
	if l.waits {
		limit += maxWait
	}
	r, err := call(ctx, l.Client, limit, methodAcquireLoad, q)
	if !l.waits {
		l.waits, l.ends = true, r.Released
	}
	return Answer{Verdicts: r.Statuses, Now: r.Version, Index: r.Index}, err
}

// Keep renews claims until ctx ends, or until end is called. Then the claims end. since is the
// version of the state before the load. The caller must call end, with a verdict for each key or
// with none. Only the first call counts.
//
// If a request gets lost, another node may load the value as well, or waits for a second.
func (l *Load) Keep(ctx context.Context, keys []string, since uint64) (end func([]Verdict)) {
	began := time.Now()
	ended, keeping := make(chan []Verdict, 1), &panics.Group{Fail: l.claims.fail}
	keeping.Go(func() {
		// The requests do not use ctx, because the release must not overtake a renewal.
		release := releaseLoadRequest{LeaseID: l.ticket, Keys: keys}
		for {
			select {
			case <-time.After(renewPause):
				renewal := renewLoadRequest{LeaseID: l.ticket, Keys: keys, Since: since, Age: time.Since(began)}
				_, _ = call(context.Background(), l.Client, loadHold, methodRenewLoad, renewal)
				continue
			case release.Statuses = <-ended:
			case <-ctx.Done():
			}
			_, _ = call(context.Background(), l.Client, loadHold, methodReleaseLoad, release)
			return
		}
	})
	return func(verdicts []Verdict) {
		select {
		case ended <- verdicts:
		default:
		}
		keeping.Wait()
	}
}

// Unreached returns the error of a caller that has waited for the group in vain.
func (c *Client) Unreached(ctx context.Context) error { return c.group.Writes.Unreached(ctx) }

// IsUpdated reports whether this node leads, and some node has claimed a key for an update.
func (c *Client) IsUpdated(key string) bool {
	return c.claims.table.isWanted(subject{c.group.Number(), true, c.name, key})
}

// Turns are the turns of this node to update one key. Only one goroutine may use them.
type Turns struct {
	*Client
	key     string
	leaseID uint64
}

// Turns begins to take turns. The caller must call End.
func (c *Client) Turns(key string) *Turns {
	return &Turns{c, key, c.claims.tickets.Add(1)}
}

// Next ends the present turn, and waits for the next one. If it returns true, reads on this node
// see the writes of the turns before. Otherwise the node may have no claim, or old entries.
func (t *Turns) Next(ctx context.Context) bool {
	r, err := call(ctx, t.Client, Patience, methodAcquireUpdate, acquireUpdateRequest{LeaseID: t.leaseID, Key: t.key})
	return err == nil && r.Status == Claimed && t.CatchUp(ctx, Patience, &Answer{Index: r.Index})
}

// End ends the present turn.
func (t *Turns) End(ctx context.Context) {
	q := releaseUpdateRequest{LeaseID: t.leaseID, Key: t.key}
	_, _ = call(ctx, t.Client, updateHold, methodReleaseUpdate, q) // else the claim ends by itself
}
