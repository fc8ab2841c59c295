package rpc

import (
	"cmp"
	"errors"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// Two running processes can have the same name: a node that moves with its data directory keeps its old address as
// its name, and another process may start there. A name has only one connection, so without a rule, each would keep
// replacing that of the other.

var errNameInUse = errors.New("a node at another address is connected under this name")

// claimName reports whether the process remote, which has sent h, may use its name. If a process at another address is
// connected under that name, remote replaces it, unless remote is foreign, or has not moved while that process is a
// member. A process that has moved may be the member's predecessor, and needs a connection to learn of its removal.
func (p *Pool) claimName(h hello, remote transport.Incarnation) bool {
	pr, isForeign := p.peerElsewhere(h, remote)
	if pr == nil {
		return true
	}
	c, _ := pr.connection()
	if c == nil || c.remote.Incarnation == remote {
		return true
	}
	isMember := p.cfg.IsMember != nil && p.cfg.IsMember(c.remote.ID())
	hasMoved := h.dialAddr != h.addr
	if isForeign || (isMember && !hasMoved) {
		// Only a request reveals that the connection is dead, which frees the name.
		_ = pr.send(&Request{to: Recipient{Kind: KindPing}, Done: func([]byte, error) {}}, false)
		return false
	}
	p.setDialAddr(pr, h.dialAddr)
	c.close(errReplaced)
	return true
}

// peerElsewhere returns the peer with the name in h, or nil unless there is one at another address. It also reports
// whether remote is foreign.
func (p *Pool) peerElsewhere(h hello, remote transport.Incarnation) (pr *peer, isForeign bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	pr = p.peers[h.addr]
	if pr == nil || cmp.Or(pr.dialAddr, pr.addr) == h.dialAddr {
		return nil, false
	}
	return pr, pr.foreign == remote
}

// setDialAddr records that pr is at dialAddr.
func (p *Pool) setDialAddr(pr *peer, dialAddr string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if cmp.Or(pr.dialAddr, pr.addr) != dialAddr {
		pr.dialAddr = dialAddr
	}
}

// MarkForeign records that a process with the name addr belongs to another deployment. From then on, it does not
// replace the connection of a process at another address.
func (p *Pool) MarkForeign(addr string, remote transport.Incarnation) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if pr := p.peers[addr]; pr != nil {
		pr.foreign = remote
	}
}
