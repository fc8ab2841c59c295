package relay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/membership/discovery"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// maxCalls limits the concurrent calls of a client, so that it takes only some of a member's connections.
	maxCalls = transport.MaxClients / 4
	// dialTimeout includes the handshake.
	dialTimeout = 2 * time.Second
	// maxAttemptDelay is how long an attempt runs before the next address is tried too. It exceeds the second in which
	// a member waits for the others.
	maxAttemptDelay = 1500 * time.Millisecond
	// minBackoff and maxBackoff bound the delay after all members have failed.
	minBackoff = 20 * time.Millisecond
	maxBackoff = 500 * time.Millisecond
	// maxCloseWait limits awaitClose, because a port forward can delay the close by a second.
	maxCloseWait = 5 * time.Millisecond
	// maxLookupAge is how long a DNS response is reused.
	maxLookupAge = time.Second
)

// A Client sends requests to any member that responds. It is safe for concurrent use. The context of each call must
// have a deadline.
type Client struct {
	seeds *discovery.Seeds
	dial  func(ctx context.Context, addr string) (net.Conn, error)
	fail  func(error)
	calls chan struct{} // a semaphore
	first atomic.Int64  // the index of the address to try first: the last that has succeeded
}

// NewClient returns a client that dials the seeds. fail receives panics.
func NewClient(seeds *discovery.Seeds, dial func(context.Context, string) (net.Conn, error), fail func(error)) *Client {
	return &Client{seeds: seeds, dial: dial, fail: fail, calls: make(chan struct{}, maxCalls)}
}

// Ping returns nil once a member has accepted the client, and could commit a removal.
func (c *Client) Ping(ctx context.Context) error {
	call := call{Client: c}
	return call.send(ctx, Request{})
}

// Remove returns nil once the cluster has applied r, which may have any number of keys or tags. An error matches
// ErrUnknownOutcome if r may have been applied, even in part.
func (c *Client) Remove(ctx context.Context, r Request) error {
	call := call{Client: c}
	for !r.IsEmpty() {
		first, rest := r.split()
		err := call.send(ctx, first)
		if err != nil && call.mayBeApplied {
			return fmt.Errorf("%w: %w", errs.ErrUnknownOutcome, err)
		}
		if err != nil {
			return err
		}
		r = rest
	}
	return nil
}

// A call is one call of a [Client].
type call struct {
	*Client
	failures     map[string]error // by address
	mayBeApplied bool
}

// An outcome is the result of an attempt at one address.
type outcome struct {
	index   int // of the address
	wasSent bool
	err     error
}

// send tries the members until one succeeds, a retry is pointless, or ctx is done.
func (c *call) send(ctx context.Context, r Request) error {
	select {
	case c.calls <- struct{}{}:
		defer func() { <-c.calls }()
	case <-ctx.Done():
		return errs.WithContext(ctx, errs.ErrTimeout)
	}
	c.failures = make(map[string]error)
	for backoff := minBackoff; ctx.Err() == nil; backoff = min(2*backoff, maxBackoff) {
		addrs := c.seeds.Addresses(ctx, maxLookupAge)
		outcomes := c.tryAll(ctx, addrs, r)
		for _, o := range outcomes {
			c.record(addrs[o.index], o)
		}
		if i := slices.IndexFunc(outcomes, outcome.isFinal); i >= 0 {
			c.first.Store(int64(outcomes[i].index))
			return outcomes[i].err
		}
		// One rejection is not enough, because a stale address may belong to another cluster.
		allReject := len(outcomes) > 0 && !slices.ContainsFunc(outcomes, outcome.isTransient)
		if allReject && ctx.Err() == nil {
			return c.explain(errors.New("no member accepts this client"))
		}
		wait.Sleep(ctx, backoff)
	}
	return c.explain(errs.WithContext(ctx, errs.ErrTimeout))
}

// tryAll tries each address once, until an outcome is final. As in RFC 8305, the next attempt starts when one fails or
// takes long, and the earlier ones continue. A timeout instead could not tell a dead member from a slow link.
func (c *Client) tryAll(ctx context.Context, addrs []string, r Request) []outcome {
	deadline, _ := ctx.Deadline()
	share := time.Until(deadline) / time.Duration(len(addrs)+1) // so that even the last address has time
	delay := min(share, maxAttemptDelay)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	first := int(c.first.Load())
	outcomes := make([]outcome, len(addrs))
	var attempts panics.Group
	started := 0
	for ; started < len(addrs) && ctx.Err() == nil; started++ {
		o := &outcomes[started]
		o.index = (first + started) % len(addrs)
		turn, endTurn := context.WithTimeout(ctx, delay)
		attempts.Go(func() {
			defer endTurn()
			o.wasSent, o.err = c.attempt(ctx, addrs[o.index], r)
			if o.isFinal() {
				cancel()
			}
		})
		<-turn.Done()
	}
	attempts.Wait()
	return outcomes[:started]
}

// attempt sends r to one member.
func (c *Client) attempt(ctx context.Context, addr string, r Request) (wasSent bool, err error) {
	dialCtx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := c.dial(dialCtx, addr)
	if transport.IsMismatch(err) {
		return false, fmt.Errorf("%w: %w", errs.ErrRejected, err)
	}
	if err != nil {
		return false, err
	}
	defer conn.Close()
	stop := panics.AfterDone(c.fail, ctx, func() { _ = conn.Close() })
	defer stop()
	_ = conn.SetDeadline(time.Now().Add(responseTimeout)) // if this fails, so does the write
	err = writeMessage(conn, r)
	if err == nil {
		err = readResponse(conn)
	}
	if err != nil {
		return true, fmt.Errorf("member %s: %w", addr, cmp.Or(ctx.Err(), err))
	}
	awaitClose(conn)
	return true, nil
}

// awaitClose lets the member close the connection first. Otherwise each call would leave one of the client's ports in
// the state TIME-WAIT, and a busy job would run out of them.
func awaitClose(conn net.Conn) {
	_ = conn.SetReadDeadline(time.Now().Add(maxCloseWait))
	_, _ = conn.Read(make([]byte, 1))
}

func (o outcome) isFinal() bool     { return o.err == nil || isPermanent(o.err) }
func (o outcome) isTransient() bool { return !errors.Is(o.err, errs.ErrRejected) }

// isPermanent reports whether every member would return err.
func isPermanent(err error) bool {
	return errors.Is(err, errs.ErrMapMismatch) || errors.Is(err, errs.ErrTooLarge) || errors.Is(err, errs.ErrInvalid)
}

// record keeps what the call's error needs of an outcome.
func (c *call) record(addr string, o outcome) {
	wasDeclined := isPermanent(o.err) || errors.Is(o.err, errs.ErrNoLeader)
	if o.wasSent && !wasDeclined {
		c.mayBeApplied = true
	}
	if c.failures[addr] == nil || !errors.Is(o.err, context.DeadlineExceeded) { // a timeout tells the least
		c.failures[addr] = o.err
	}
}

// explain adds to err why each seed and each address has failed.
func (c *call) explain(err error) error {
	all := []error{err, c.seeds.Unresolved()}
	for _, addr := range slices.Sorted(maps.Keys(c.failures)) {
		all = append(all, c.failures[addr])
	}
	return errors.Join(all...)
}
