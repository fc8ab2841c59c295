package rpc

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/inelpandzic/imdgo/internal/panics"
)

// isDialer reports whether this node is the one that opens the shared connection to addr.
func (p *Pool) isDialer(addr string) bool { return p.cfg.Addr < addr }

// TakenError is returned if a different node now responds at the peer's address. Found is the name of that node.
type TakenError struct{ Found string }

// Error names the node that responded.
func (e *TakenError) Error() string { return "address is now used by " + e.Found }

// errAlias is returned if the name of the dialed node is not the dialed address. The pool has recorded the
// alias, so a retry reaches the node by its name.
var errAlias = errors.New("dialed address differs from the peer's advertised address")

// DialAdvice lists the reasons why a running node cannot be dialed in time. A timeout does not tell them apart.
const DialAdvice = "if this persists, a node is overloaded, the port is blocked, or the address needs WithAdvertiseAddr"

// A route is a way to reach a peer.
type route uint8

const (
	byName     route = iota // at whichever address its name resolves to
	bySighting              // at its last IP address; see [sighting]
)

// dial opens the connection to pr, or prompts pr to dial back.
func (p *Pool) dial(pr *peer, via route) error {
	ctx, cancel := context.WithTimeout(p.ctx, helloTimeout)
	defer cancel()
	dial := p.cfg.Dial
	if via == bySighting {
		dial = p.dialSighting
	}
	nc, remote, err := dial(ctx, pr.addr, false)
	if err != nil {
		p.recordDialFailure(pr)
		return fmt.Errorf("%w: %w", ErrUnreachable, err)
	}
	connSeq := uint64(0)
	if via == bySighting || !p.isAlias(pr) {
		connSeq = p.lastConnSeq.Add(1)
	}
	current, prevConnSeq := pr.connection()
	// The hello must not close a working connection: the peer may have reconnected during the dial, and an alias leads
	// to another node, whose connections have other numbers.
	if current != nil || connSeq == 0 {
		prevConnSeq = 0
	}
	stop := panics.AfterDone(p.cfg.Fail, ctx, func() { _ = nc.Close() })
	other, err := exchangeHellos(nc, p.hello(connSeq, prevConnSeq))
	addr := other.addr
	if err == nil && addr != pr.addr { // Dial has verified pr.addr
		err = p.verify(nc, addr)
	}
	if !stop() {
		err = ctx.Err()
	}
	isShared := addr == pr.addr && p.isDialer(addr) && connSeq != 0
	if err != nil || !isShared {
		_ = nc.Close()
	}
	if err == nil && via == byName {
		p.setAlias(pr, addr != pr.addr)
		p.recordDialed(nc, addr, remote)
	}
	switch {
	case err != nil:
		return fmt.Errorf("%w: %w with %s: %w", ErrUnreachable, ErrHandshake, pr.addr, err)
	case remote == p.cfg.Self:
		return fmt.Errorf("%w: %s is an address of this node", ErrSelf, pr.addr)
	case addr == p.cfg.Addr:
		return fmt.Errorf("%w: %w (%s): check WithAdvertiseAddr on both nodes", ErrUnreachable,
			ErrDuplicateAddress, addr)
	case addr != pr.addr:
		p.mu.Lock()
		defer p.mu.Unlock()
		if pr.pinned { // an unpinned peer's address came from an inbound hello, and is not trusted
			found := p.peerLocked(addr, true)
			found.pinned = true
			found.isAdvertised = true
			p.aliases[pr.addr] = alias{addr, time.Now()}
		}
		if pr.isAdvertised {
			return fmt.Errorf("%w: %s: %w", ErrUnreachable, pr.addr, &TakenError{Found: addr})
		}
		return errAlias
	case p.isDialer(addr) && connSeq == 0:
		return p.dial(pr, byName)
	case p.isDialer(addr):
		c := pr.attach(nc, Sender{addr, remote, other.origin}, connSeq)
		started := false
		if c != nil {
			started = p.startFor(pr, func() { p.read(c) })
		}
		if !started {
			_ = nc.Close()
		}
		return nil
	case via == bySighting: // only dialLoop may wait, because a connection wakes one goroutine
		return nil
	}
	select {
	case <-pr.attached:
		p.dialBackErr.Store(nil)
		return nil
	case <-ctx.Done():
		err := fmt.Errorf("%s responds, but cannot dial this node at %s within %v: %s",
			pr.addr, p.cfg.Addr, helloTimeout, DialAdvice)
		p.dialBackErr.Store(&err)
		return fmt.Errorf("%w: %w: %w", ErrUnreachable, ErrHandshake, err)
	}
}

// DialBackError returns an error if the last peer that was prompted to dial this node did not. The call that
// needed the connection has usually timed out before that is known.
func (p *Pool) DialBackError() error {
	if err := p.dialBackErr.Load(); err != nil {
		return *err
	}
	return nil
}

// isAlias reports whether the node at pr's address had a different name when it was last dialed.
//
// Such addresses come from DNS, and discovery calls them repeatedly. A connection to one must not count as a
// new shared connection, because it would replace the one that is in use.
func (p *Pool) isAlias(pr *peer) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return pr.alias
}

func (p *Pool) setAlias(pr *peer, alias bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	pr.alias = alias
}

// recordDialFailure records that pr could not be reached.
func (p *Pool) recordDialFailure(pr *peer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	// Addresses that were aliases of pr may lead to a different node now.
	maps.DeleteFunc(p.aliases, func(_ string, a alias) bool { return a.addr == pr.addr })
}
