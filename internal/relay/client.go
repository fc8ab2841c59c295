package relay

import (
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
	// minDialTimeout and maxDialTimeout bound the result of dialTimeout.
	minDialTimeout = 100 * time.Millisecond
	maxDialTimeout = 2 * time.Second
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
	first atomic.Int64  // the index of the address to try first: the one after the last that has failed
}

// NewClient returns a client that dials the seeds. fail receives panics.
func NewClient(seeds *discovery.Seeds, dial func(context.Context, string) (net.Conn, error), fail func(error)) *Client {
	return &Client{seeds: seeds, dial: dial, fail: fail, calls: make(chan struct{}, maxCalls)}
}

// Ping returns nil once a member has accepted the client.
func (c *Client) Ping(ctx context.Context) error {
	call := call{Client: c}
	return call.send(ctx, Request{})
}

// Remove returns nil once the cluster has applied r, which may have any number of keys or tags. An error matches
// ErrUnknownOutcome if r may have been applied, even in part.
func (c *Client) Remove(ctx context.Context, r Request) error {
	call := call{Client: c}
	for !r.isEmpty() {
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
	mayBeApplied bool
}

// send tries the members in turn until one succeeds, a retry is pointless, or ctx is done.
func (c *call) send(ctx context.Context, r Request) error {
	select {
	case c.calls <- struct{}{}:
		defer func() { <-c.calls }()
	case <-ctx.Done():
		return errs.WithContext(ctx, errs.ErrTimeout)
	}
	failures := make(map[string]error) // by address
	for backoff := minBackoff; ctx.Err() == nil; backoff = min(2*backoff, maxBackoff) {
		addrs := c.seeds.Addresses(ctx, maxLookupAge)
		first := int(c.first.Load())
		rejections := 0
		for n := 0; n < len(addrs) && ctx.Err() == nil; n++ {
			i := (first + n) % len(addrs)
			err := c.attempt(ctx, addrs[i], dialTimeout(ctx, len(addrs)), r)
			if err == nil || isPermanent(err) {
				return err
			}
			c.first.Store(int64(i + 1))
			if ctx.Err() == nil || failures[addrs[i]] == nil { // an interrupted attempt tells less than the last one
				failures[addrs[i]] = err
			}
			if transport.IsMismatch(err) {
				rejections++
			}
		}
		if rejections > 0 && rejections == len(addrs) {
			return c.explain(fmt.Errorf("%w: no member accepts this client", errs.ErrRejected), failures)
		}
		wait.Sleep(ctx, backoff)
	}
	return c.explain(errs.WithContext(ctx, errs.ErrTimeout), failures)
}

// dialTimeout divides the remaining time, so that one of n addresses that drops packets leaves time for the others.
func dialTimeout(ctx context.Context, n int) time.Duration {
	deadline, _ := ctx.Deadline()
	share := time.Until(deadline) / time.Duration(min(n, 3))
	return min(max(share, minDialTimeout), maxDialTimeout)
}

// attempt sends r to one member.
func (c *call) attempt(ctx context.Context, addr string, dialTimeout time.Duration, r Request) error {
	dialCtx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := c.dial(dialCtx, addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	stop := panics.AfterDone(c.fail, ctx, func() { _ = conn.Close() })
	defer stop()
	_ = conn.SetDeadline(time.Now().Add(responseTimeout)) // if this fails, so does the write
	err = writeMessage(conn, r)
	if err == nil {
		err = readResponse(conn)
	}
	wasDeclined := isPermanent(err) || errors.Is(err, errs.ErrNoLeader)
	c.mayBeApplied = c.mayBeApplied || !wasDeclined
	if err != nil {
		return fmt.Errorf("member %s: %w", addr, err)
	}
	awaitClose(conn)
	return nil
}

// awaitClose lets the member close the connection first. Otherwise each call would leave one of the client's ports in
// the state TIME-WAIT, and a busy job would run out of them.
func awaitClose(conn net.Conn) {
	_ = conn.SetReadDeadline(time.Now().Add(maxCloseWait))
	_, _ = conn.Read(make([]byte, 1))
}

// isPermanent reports whether every member would return err.
func isPermanent(err error) bool {
	return errors.Is(err, errs.ErrMapMismatch) || errors.Is(err, errs.ErrTooLarge) || errors.Is(err, errs.ErrInvalid)
}

// explain adds to err why each seed and each address has failed.
func (c *Client) explain(err error, failures map[string]error) error {
	all := []error{err, c.seeds.Unresolved()}
	for _, addr := range slices.Sorted(maps.Keys(failures)) {
		all = append(all, failures[addr])
	}
	return errors.Join(all...)
}
