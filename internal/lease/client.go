package lease

import (
	"cmp"
	"context"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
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

// ask sends a request to the leader. It waits at most for limit.
func (c *Client) ask(ctx context.Context, limit time.Duration, q request) (a Answer, err error) {
	defer errs.Catch(c.claims.fail, &err)
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	q.Group, q.Map = c.group.Number(), c.name
	err = c.route(ctx, func(ctx context.Context, addr string, leader transport.Incarnation) (err error) {
		a, err = c.exchange(ctx, addr, leader, &q)
		return err
	})
	if err == nil && c.group != c.claims.home {
		c.group.Saw(a.Index) // so the next read sees the state of the answer
	}
	return a, err
}

func (c *Client) exchange(ctx context.Context, addr string, leader transport.Incarnation, q *request) (a Answer,
	err error) {
	home := c.claims.home.Replica()
	if home == nil {
		return a, errNoMember
	}
	if cluster, index := c.group.Seen(); c.group != c.claims.home || cluster == home.Cluster() {
		q.Index = index
	}
	if home.Leads(leader) {
		return c.claims.answer(ctx, c.group.Origin, q)
	}
	b, err := value.Marshal(q)
	if err != nil {
		return a, err
	}
	hub, to := home.Hub(leader)
	to.Kind = Kind
	if b, err = hub.Call(ctx, addr, to, rpc.Bytes(b)); err != nil {
		return a, err
	}
	return a, cmp.Or(value.Unmarshal(b, rpc.MaxBody, &a), a.check(q))
}

// check returns an error if the answer does not belong to a request.
func (a *Answer) check(q *request) error {
	claims := q.Step == load || q.Step == awaitLoad || q.Step == update
	if claims && len(a.Verdicts) != len(q.Keys) || q.Step == look && len(a.Changed) != len(q.Keys) {
		return errMalformed
	}
	return nil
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
	return c.ask(ctx, limit, request{Step: look, Keys: keys})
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
	q := request{Step: load, Keys: keys, Old: old, Ticket: l.ticket, Ends: l.ends}
	q.MaxAge = max(l.maxAge, l.maxAge+time.Since(l.began)) // the sum may overflow
	limit := l.patience
	if l.waits {
		q.Step, limit = awaitLoad, limit+maxWait
	}
	a, err := l.ask(ctx, limit, q)
	if !l.waits {
		l.waits, l.ends = true, a.Ends
	}
	return a, err
}

// Keep renews claims until ctx ends, or until end is called. Then the claims end. since is the
// version of the state before the load. The caller must call end, with a verdict for each key or
// with none. Only the first call counts.
//
// If a request gets lost, another node may load the value as well, or waits for a second.
func (l *Load) Keep(ctx context.Context, keys []string, since uint64) (end func([]Verdict)) {
	q, began := request{Step: renewLoad, Keys: keys, Ticket: l.ticket, Since: since}, time.Now()
	ended, keeping := make(chan []Verdict, 1), &panics.Group{Fail: l.claims.fail}
	keeping.Go(func() {
		for q.Step == renewLoad {
			select {
			case <-time.After(renewPause):
				q.Age = time.Since(began)
			case q.Verdicts = <-ended:
				q.Step = endLoad
			case <-ctx.Done():
				q.Step = endLoad
			}
			// without ctx, because the end must not overtake a renewal
			_, _ = l.ask(context.Background(), loadHold, q)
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
	q request
}

// Turns begins to take turns. The caller must call End.
func (c *Client) Turns(key string) *Turns {
	return &Turns{c, request{Keys: []string{key}, Ticket: c.claims.tickets.Add(1)}}
}

// Next ends the present turn, and waits for the next one. If it returns true, reads on this node
// see the writes of the turns before. Otherwise the node may have no claim, or old entries.
func (t *Turns) Next(ctx context.Context) bool {
	t.q.Step = update
	a, err := t.ask(ctx, Patience, t.q)
	return err == nil && a.Verdicts[0] == Claimed && t.CatchUp(ctx, Patience, &a)
}

// End ends the present turn.
func (t *Turns) End(ctx context.Context) {
	t.q.Step = endUpdate
	_, _ = t.ask(ctx, updateHold, t.q) // else the claim ends by itself
}
