package membership

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/internal/membership/discovery"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// peers sends requests to other nodes, and compares their settings with this node's.
type peers struct {
	*local
	handle       func(*group.Replica, rpc.Call) // Member.handle, for requests to this node
	rival        atomic.Pointer[string]         // see [lifecycle.Tick]
	observations observations
	vouchQueries atomic.Int32 // number of running calls of isVouchedFor
}

// requestPtr and responsePtr let generic code use the methods of *T.
type (
	requestPtr[T any] interface {
		*T
		request
	}
	responsePtr[T any] interface {
		*T
		response
	}
)

// call is like callAny, but a response from another cluster counts as a refusal, and holds nothing but its sender.
//
// A request goes to a name, which outlives its cluster. Suppose that all voters restart and form a new cluster, whose
// leader has the name of the old one. A non-voter of the old cluster still follows that name for a second. It would
// compare that leader's read index with its own log, and serve an old value. It would also adopt that leader's time.
func call[Req, Resp any, Q requestPtr[Req], R responsePtr[Resp]](ctx context.Context, ps *peers, addr string,
	method rpc.Method[Req, Resp], q Req) (Resp, error) {
	r, err := callAny[Req, Resp, Q, R](ctx, ps, addr, method, q)
	sender := R(&r).responseHeader().Header
	if !ps.isInOtherCluster(&sender) {
		return r, err
	}
	var refusal Resp
	*R(&refusal).responseHeader() = ResponseHeader{Header: sender, Reason: addr + " belongs to another cluster"}
	return refusal, nil
}

// isInOtherCluster reports whether a node has entered a cluster that this one has not.
func (ps *peers) isInOtherCluster(h *Header) bool {
	return h.Cluster != 0 && h.Cluster != ps.metadata.Cluster()
}

// callAny fills in the request's header, sends the request to addr, and returns the response, from whichever cluster.
// A request that the receiver does not grant is not an error. On error, the response is the zero value.
func callAny[Req, Resp any, Q requestPtr[Req], R responsePtr[Resp]](ctx context.Context, ps *peers, addr string,
	method rpc.Method[Req, Resp], q Req) (zero Resp, err error) {
	var r Resp
	if err := ps.exchange(ctx, addr, uint8(method), Q(&q), R(&r)); err != nil {
		return zero, err
	}
	return r, nil
}

// exchange is the part of callAny that does not depend on the message types. It fills in the empty response r.
func (ps *peers) exchange(ctx context.Context, addr string, method uint8, q request, r response) error {
	ctx, cancel := context.WithTimeout(ctx, rpcTimeout)
	defer cancel()
	*q.header() = ps.header()
	c := rpc.Call{Method: method, Request: q, Response: r}
	// An address that is not a member's name may be an alias in the seeds, so any node may respond there.
	to := rpc.Recipient{Kind: rpc.KindMembership}
	from, err := ps.cfg.Pool.Invoke(ctx, addr, ps.isMemberName(addr), to, c, maxMessageSize)
	if errors.Is(err, rpc.ErrSelf) && (addr == ps.metadata.Name || !ps.isMemberName(addr)) {
		ps.serveSelf(method, q, r) // the seeds list this node under an alias
		return nil
	}
	if err == nil {
		err = r.sanitize()
	}
	if err != nil {
		return fmt.Errorf("calling %s: %w", addr, err)
	}
	return ps.acceptResponse(addr, from, r.responseHeader())
}

// serveSelf serves a request to this node without the network.
func (ps *peers) serveSelf(method uint8, q request, r response) {
	*q.header() = ps.header()
	ps.handle(ps.metadata, rpc.Call{Method: method, Request: q, Response: r})
}

// callGranted is like call, but also returns an error if the receiver does not grant the request.
func callGranted[Req, Resp any, Q requestPtr[Req], R responsePtr[Resp]](ctx context.Context, ps *peers, addr string,
	method rpc.Method[Req, Resp], q Req) (Resp, error) {
	r, err := call[Req, Resp, Q, R](ctx, ps, addr, method, q)
	if outcome := R(&r).responseHeader(); err == nil && !outcome.Granted {
		err = errors.New(outcome.Reason)
	}
	return r, err
}

// callAll sends a request to several nodes concurrently, as callAny does. A failed call leaves a zero response.
func callAll[Req, Resp any, Q requestPtr[Req], R responsePtr[Resp]](ctx context.Context, ps *peers,
	nodes []transport.NodeID, method rpc.Method[Req, Resp], q Req) []Resp {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	responses := make([]Resp, len(nodes))
	var wg panics.Group
	for i, node := range nodes {
		wg.Go(func() { responses[i], _ = callAny[Req, Resp, Q, R](ctx, ps, node.Name(), method, q) })
	}
	wg.Wait()
	return responses
}

// acceptResponse records the sender of a response and merges the state gossiped in its header. It returns an error if
// the sender is configured for a different cluster.
func (ps *peers) acceptResponse(addr string, from rpc.Sender, r *ResponseHeader) error {
	r.Name = from.Addr
	r.Incarnation = from.Incarnation
	if !ps.sameDeployment(&r.Header) {
		ps.observeForeignNode(&r.Header)
		isUncertain := !discovery.KnownToDiffer(r.Seeds, ps.seedNames())
		return &foreignNodeError{addr, r.id(), r.Seeds, isUncertain}
	}
	ps.compareSettings(&r.Header)
	ps.cfg.Process.observeVersion(r.HighestVersion)
	if r.Cluster != 0 && r.Cluster == ps.metadata.Cluster() {
		// A response can arrive after this incarnation has stopped, and must not affect the next one.
		ps.cfg.Process.Replaced.addUnlessDone(ps.metadata.Context(), r.ReplacedClusters)
		ps.recordSplitBrain(r.SplitBrain...)
	}
	return nil
}

// isMemberName reports whether addr is the name of a member.
func (ps *peers) isMemberName(addr string) bool { return ps.metadata.Servers().ContainsName(addr) }

// identify returns the incarnation of the node that is running at addr.
func (ps *peers) identify(ctx context.Context, addr string) (transport.Incarnation, error) {
	ctx, cancel := context.WithTimeout(ctx, identifyTimeout)
	defer cancel()
	return ps.cfg.Pool.Identify(ctx, addr)
}

// ensureState reports whether this node holds the state of group g. If it does not, and no snapshot is in
// flight, ensureState requests one from the leader.
func (ps *peers) ensureState(ctx context.Context, g *group.Replica, leader string) bool {
	if lastLog, needs := g.NeedsSnapshot(); needs {
		q := SnapshotRequest{Group: g.Number(), LastLog: lastLog}
		if r, err := call(ctx, ps, leader, methodSnapshot, q); err != nil || !r.Granted {
			ps.cfg.Log.Debug("snapshot request failed", "reason", r.Reason, "error", err)
		}
	}
	return g.HasState()
}

func (ps *peers) reportReads(ctx context.Context, r *group.Replica, reads []byte) {
	leader, ok := r.Leader()
	if !ok {
		return
	}
	q := ReportReadsRequest{Group: r.Number(), Reads: reads}
	if _, err := call(ctx, ps, leader.Addr, methodReportReads, q); err != nil {
		ps.cfg.Log.Debug("failed to report reads to leader", "error", err)
	}
}
