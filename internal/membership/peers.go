package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// peers sends requests to other nodes, and compares their settings with those of this node.
type peers struct {
	*core
	handle    func(*group.Replica, *request) response // answers a request to this node itself
	merge     merge
	observed  observations
	questions atomic.Int32 // see isVouchedFor
}

// ask sends a request without further arguments to the node at an address.
func (ps *peers) ask(ctx context.Context, addr string, a ask) (response, error) {
	return ps.exchange(ctx, addr, ps.request(a))
}

// demand is exchange with an error if the node does not grant the request.
func (ps *peers) demand(ctx context.Context, addr string, q request) (response, error) {
	r, err := ps.exchange(ctx, addr, q)
	if err == nil && !r.Granted {
		err = errors.New(r.Reason)
	}
	return r, err
}

func (ps *peers) request(a ask) request {
	round, _ := ps.founding.attempt()
	_, led := ps.home.Leader()
	var asked []transport.Incarnation
	if a == askPromise {
		asked = ps.founding.nodesAsked()
	}
	return request{
		Candidates:      asked,
		Ask:             a,
		Name:            ps.home.Name,
		Incarnation:     ps.home.Incarnation,
		Cluster:         ps.home.Cluster(),
		HasLeader:       led,
		Seeds:           ps.list.names(),
		BootstrapQuorum: ps.cfg.Expect,
		Round:           round,
		Budget:          ps.home.Budget().Entries,
		ExplicitBudget:  ps.home.Budget().Explicit,
		Protocol:        protocol.Newest,
		NoSeeds:         !ps.cfg.Listed,
		Replaced:        ps.cfg.Process.Replaced(),
	}
}

// requestTo returns a request about a group.
func (ps *peers) requestTo(g *group.Replica, a ask) request {
	q := ps.request(a)
	q.Group = g.Number()
	return q
}

// exchange sends a request to the node at an address, and returns its response.
func (ps *peers) exchange(ctx context.Context, addr string, q request) (response, error) {
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	var r response
	body, err := value.Marshal(&q)
	if err != nil {
		return r, fmt.Errorf("encoding a request: %w", err)
	}
	// If the address is no name, the user may have listed a member under another address.
	answer, by, err := ps.cfg.Hub.Ask(ctx, addr, ps.isName(addr), rpc.Recipient{Kind: Kind}, rpc.Bytes(body))
	switch {
	case errors.Is(err, rpc.ErrSelf) && (addr == ps.home.Name || !ps.isName(addr)):
		return ps.handle(ps.home, &q), nil // the user has listed this node under another address
	case err == nil:
		err = value.Unmarshal(answer, maxMessage, &r)
	}
	if err == nil {
		err = r.check()
	}
	if err != nil {
		return r, fmt.Errorf("asking %s: %w", addr, err)
	}
	r.Name, r.Incarnation = by.Addr, by.From
	r.bound()
	if !ps.list.isOurs(r.settings()) {
		ps.warnOfStranger(r.settings())
		return response{}, &strangerError{addr, r.Incarnation, r.Seeds}
	}
	ps.compare(r.settings())
	ps.cfg.Process.raiseVersion(r.HighestVersion)
	if r.Cluster != 0 && r.Cluster == ps.home.Cluster() {
		ps.cfg.Process.Replace(r.Replaced...)
		ps.addRivals(r.SplitBrain...)
		for addr, place := range r.Moved {
			if addr != ps.home.Name {
				ps.cfg.Hub.Moved(addr, place)
			}
		}
	}
	return r, nil
}

// isName reports whether an address is the name of a member.
func (ps *peers) isName(addr string) bool {
	return slices.ContainsFunc(ps.home.Servers(), func(s raft.Server) bool {
		name, _, err := transport.SplitAddress(s.Address)
		return err == nil && name == addr
	})
}

// askAll sends a request to several nodes at once. The response of a node that does not answer is
// empty.
func (ps *peers) askAll(ctx context.Context, nodes []response, q request) []response {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	responses := make([]response, len(nodes))
	var wg panics.Group
	for i, node := range nodes {
		wg.Go(func() {
			if r, err := ps.exchange(ctx, node.Name, q); err == nil {
				responses[i] = r
			}
		})
	}
	wg.Wait()
	return responses
}

func (ps *peers) identify(ctx context.Context, addr string) (transport.Incarnation, error) {
	ctx, cancel := context.WithTimeout(ctx, identifyTimeout)
	defer cancel()
	return ps.cfg.Hub.Identify(ctx, addr)
}

// awaitState reports whether this node has the state of a group. If it has none and is receiving
// none, it asks the leader for one.
func (ps *peers) awaitState(ctx context.Context, g *group.Replica, leader string) bool {
	if end, needs := g.NeedsState(); needs {
		q := ps.requestTo(g, askState)
		q.Index, q.Term = end.Index, end.Term
		if r, err := ps.exchange(ctx, leader, q); err != nil || !r.Granted {
			ps.cfg.Log.Debug("asking for the state", "reason", r.Reason, "error", err)
		}
	}
	return g.HasState()
}

// ReportReads implements [group.Membership].
func (m *Member) ReportReads(ctx context.Context, reads []byte) {
	m.peers.reportReads(ctx, m.home, reads)
}

func (ps *peers) reportReads(ctx context.Context, r *group.Replica, reads []byte) {
	leader, ok := r.Leader()
	if !ok {
		return
	}
	q := ps.requestTo(r, askReportReads)
	q.Reads = reads
	if _, err := ps.exchange(ctx, leader.Addr, q); err != nil {
		ps.cfg.Log.Debug("reporting reads to the leader", "error", err)
	}
}

// ReadPoint asks the leader for a point for linearizable reads, see [group.Replica.ReadPoint].
func (m *Member) ReadPoint(ctx context.Context) (group.ReadIndex, error) {
	if m.home.IsLeader() {
		return m.home.ReadPoint(ctx)
	}
	leader, ok := m.home.Leader()
	if !ok {
		return group.ReadIndex{}, errs.ErrNoLeader
	}
	r, err := m.peers.demand(ctx, leader.Addr, m.peers.request(askReadPoint))
	return r.ReadPoint, err
}
