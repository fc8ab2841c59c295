package partition

import (
	"context"
	"errors"
	"slices"

	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// server holds the context in which one request is served.
type server struct {
	*Partitions
	member *membership.Member
	sender transport.NodeID
}

// mux holds the handler of each method.
var mux = rpc.NewMux(maxMessageSize,
	rpc.NewRoute(methodCreate, server.serveCreate),
	rpc.NewRoute(methodReady, server.serveReady),
	rpc.NewRoute(methodLeave, server.serveLeave),
	rpc.NewRoute(methodSeal, server.serveSeal),
	rpc.NewRoute(methodReceive, server.serveReceive),
	rpc.NewRoute(methodTransfer, server.serveTransfer),
	rpc.NewRoute(methodAbandon, server.serveAbandon),
	rpc.NewRoute(methodScan, server.serveScan),
)

var errNotMember = errors.New("only members can send partition requests")

// serve handles a request from another member.
func (p *Partitions) serve(in *rpc.Incoming, mayBlock bool) bool {
	if !mayBlock {
		return false
	}
	m := p.member.Load()
	if m == nil || !m.IsMember(in.ID()) {
		in.Reject(rpc.Failed, errNotMember)
		return true
	}
	server{p, m, in.ID()}.respond(m.Metadata().Context(), in)
	return true
}

// respond serves a request from another node. The handler's error goes into the header of the response.
func (s server) respond(ctx context.Context, in *rpc.Incoming) {
	mux.Serve(in, func(c rpc.Call) error {
		if err := mux.Dispatch(ctx, s, c); err != nil {
			c.Response.(response).header().Error = err.Error()
		}
		return nil
	})
}

var errNotMetadataLeader = errors.New("not the cluster leader")

// partition returns the partition with the given number, which comes from a request.
func (s server) partition(number int) (*Partition, error) {
	all := s.All()
	if number < 0 || number >= len(all) {
		return nil, errors.New("partition is not known yet")
	}
	return all[number], nil
}

func (s server) serveCreate(_ context.Context, q *createRequest, _ *ack) error {
	if !s.member.Metadata().IsLeader() {
		return errNotMetadataLeader
	}
	s.requestedShape.CompareAndSwap(nil, &q.Shape)
	s.Wake()
	return nil
}

func (s server) serveReady(ctx context.Context, _ *readyRequest, r *readyResponse) (err error) {
	if !s.member.Metadata().IsLeader() {
		return errNotMetadataLeader
	}
	r.Missing, err = s.missingReplicas(ctx)
	return err
}

func (s server) serveLeave(_ context.Context, q *leaveRequest, r *leaveResponse) (err error) {
	if q.Node.Node() != s.sender { // a node can announce only its own departure
		return errMalformed
	}
	if !s.member.Metadata().IsLeader() {
		return errNotMetadataLeader
	}
	s.Wake()
	*r, err = s.leave(q.Node)
	return err
}

func (s server) serveSeal(ctx context.Context, q *sealRequest, r *sealResponse) error {
	r.Results = make([]sealResult, len(q.Replicas))
	var sealing panics.Group
	for i, target := range q.Replicas {
		if p, err := s.partition(target.Partition); err != nil {
			r.Results[i].Error = err.Error()
		} else {
			sealing.Go(func() { r.Results[i] = p.sealForPeer(ctx, target.Epoch, target.Followers) })
		}
	}
	sealing.Wait()
	return nil
}

func (s server) serveReceive(ctx context.Context, q *receiveRequest, _ *ack) error {
	p, err := s.partition(q.Partition)
	if err != nil {
		return err
	}
	return p.startLearner(ctx, s.member, q.Epoch)
}

func (s server) serveTransfer(_ context.Context, q *transferRequest, r *transferResponse) error {
	p, err := s.partition(q.Partition)
	if err == nil {
		r.CaughtUp, err = p.addLearner(q.Epoch, q.Node)
	}
	return err
}

func (s server) serveAbandon(ctx context.Context, q *abandonRequest, _ *ack) error {
	p, err := s.partition(q.Partition)
	if err != nil {
		return err
	}
	return p.abandon(ctx, s.member, q.Epoch, q.Node)
}

func (s server) serveScan(_ context.Context, q *scanRequest, r *scanResponse) error {
	p, err := s.partition(q.Partition)
	if err == nil {
		r.Page, err = p.page(q)
	}
	return err
}

// errNoRound is returned by a new metadata leader whose coordinator has not completed a round, and so does
// not know which nodes are shutting down.
var errNoRound = errors.New("leader has not reconciled the partitions yet")

// leave records that node is about to close, and counts the partitions that could not continue without it.
func (p *Partitions) leave(node processID) (leaveResponse, error) {
	d := &p.departures
	number := p.rounds.lastStarted()
	d.mu.Lock()
	defer d.mu.Unlock()
	t, _, _ := p.table.load()
	if d.staying == nil || t == nil {
		return leaveResponse{}, errNoRound
	}
	d.leaving[node] = number
	d.staying = slices.DeleteFunc(d.staying, func(n processID) bool { return n == node })
	r := leaveResponse{AllLeaving: len(d.staying) == 0 && !d.hasSpareNode}
	all := slices.Clone(d.pendingVoters)
	for i := range t.Rows {
		all = append(all, t.Rows[i].Voters)
	}
	for _, voters := range all {
		moving := len(voters) > t.ReplicationFactor // an extra voter is kept during a move; see successor
		if slices.Contains(voters, node) && (moving || !placement.Survives(voters, d.staying)) {
			r.AtRisk++
		}
	}
	return r, nil
}

// missingReplicas waits for a new round of the coordinator, and describes the replicas that it found
// missing.
func (p *Partitions) missingReplicas(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	for last := p.rounds.lastStarted(); ; {
		missing, next := p.rounds.resultAfter(last)
		if next == nil {
			return missing, nil
		}
		p.Wake()
		select {
		case <-next:
		case <-ctx.Done():
			return "", errors.New("timed out waiting for the leader to reconcile the partitions")
		}
	}
}
