package partition

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// call sends a request to a member, which may be this node, and returns the response. After an error, the response
// is empty.
func call[Req, Resp any, Q request[Req, Resp], R response[Resp]](ctx context.Context, p *Partitions,
	m *membership.Member, to string, method rpc.Method[Req, Resp], q Req) (none Resp, err error) {
	var r Resp
	if self := m.Metadata().ServerID(); serverOf(to) == self {
		if err := Q(&q).Serve(ctx, server{p, m, self}, &r); err != nil {
			return none, err
		}
		return r, nil
	}
	if err := callRemote(ctx, m, to, uint8(method), &q, &r, R(&r).Header()); err != nil {
		return none, err
	}
	return r, nil
}

// callRemote sends the request q to another node, and decodes the response into r. header points into r.
func callRemote(ctx context.Context, m *membership.Member, to string, method uint8, q, r any, header *ack) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	addr, incarnation, err := addressOf(to)
	if err != nil {
		return err
	}
	body, err := rpc.EncodeRequest(method, q)
	if err != nil {
		return err
	}
	encoded, err := m.Pool().Call(ctx, addr, rpc.Recipient{Incarnation: incarnation, Kind: rpc.KindPartition}, body)
	if err == nil {
		err = rpc.Decode(encoded, maxMessageSize, r)
	}
	if err == nil && header.Error != "" {
		err = errors.New(header.Error)
	}
	if err != nil {
		return fmt.Errorf("partition request to %s: %w", to, err)
	}
	return nil
}

// server holds the context in which one request is served.
type server struct {
	*Partitions
	member *membership.Member
	sender raft.ServerID
}

// handler decodes the payload of a request, serves it, and encodes the response.
type handler func(ctx context.Context, s server, payload []byte) ([]byte, error)

// handlers maps method numbers to their handlers.
var handlers = map[uint8]handler{
	uint8(methodCreate):   route(methodCreate),
	uint8(methodReady):    route(methodReady),
	uint8(methodLeave):    route(methodLeave),
	uint8(methodSeal):     route(methodSeal),
	uint8(methodReceive):  route(methodReceive),
	uint8(methodTransfer): route(methodTransfer),
	uint8(methodAbandon):  route(methodAbandon),
	uint8(methodScan):     route(methodScan),
}

func route[Req, Resp any, Q request[Req, Resp], R response[Resp]](method rpc.Method[Req, Resp]) handler {
	return func(ctx context.Context, s server, payload []byte) ([]byte, error) {
		q, r := method.Messages()
		if err := rpc.Decode(payload, maxMessageSize, q); err != nil {
			return nil, err
		}
		if err := Q(q).Serve(ctx, s, r); err != nil {
			R(r).Header().Error = err.Error()
		}
		return rpc.EncodeResponse(r)
	}
}

// serve handles a request from another member.
func (p *Partitions) serve(in *rpc.Incoming, mayBlock bool) bool {
	if !mayBlock {
		return false
	}
	if body, err := p.handle(in.ID(), in.Body); err != nil {
		in.Reject(rpc.Failed, err)
	} else {
		in.Respond(body, true)
	}
	return true
}

func (p *Partitions) handle(sender raft.ServerID, body []byte) ([]byte, error) {
	m := p.member.Load()
	if m == nil || !m.IsMember(sender) {
		return nil, errors.New("only members can send partition requests")
	}
	number, payload := rpc.SplitMethod(body)
	h := handlers[number]
	if h == nil {
		return nil, rpc.UnknownMethod(number)
	}
	return h(m.Metadata().Context(), server{p, m, sender}, payload)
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

func (q *createRequest) Serve(_ context.Context, s server, _ *ack) error {
	if !s.member.Metadata().IsLeader() {
		return errNotMetadataLeader
	}
	s.requestedShape.CompareAndSwap(nil, &q.Shape)
	s.Wake()
	return nil
}

func (*readyRequest) Serve(ctx context.Context, s server, r *readyResponse) (err error) {
	if !s.member.Metadata().IsLeader() {
		return errNotMetadataLeader
	}
	r.Missing, err = s.missingReplicas(ctx)
	return err
}

func (q *leaveRequest) Serve(_ context.Context, s server, r *leaveResponse) (err error) {
	if serverOf(q.Node) != s.sender { // a node can announce only its own departure
		return errMalformed
	}
	if !s.member.Metadata().IsLeader() {
		return errNotMetadataLeader
	}
	s.Wake()
	*r, err = s.leave(q.Node)
	return err
}

func (q *sealRequest) Serve(ctx context.Context, s server, r *sealResponse) error {
	r.Results = make([]sealResult, len(q.Replicas))
	var sealing panics.Group
	for i, target := range q.Replicas {
		if p, err := s.partition(target.Partition); err != nil {
			r.Results[i].Error = err.Error()
		} else {
			sealing.Go(func() { r.Results[i] = p.serveSeal(ctx, target.Epoch, target.Followers) })
		}
	}
	sealing.Wait()
	return nil
}

// serveSeal seals (permanently stops) this node's replica of an epoch, and returns the result in its wire
// form.
func (p *Partition) serveSeal(ctx context.Context, epoch uint64, followers []string) sealResult {
	log, err := p.seal(ctx, epoch, followers)
	if err != nil {
		return sealResult{Error: err.Error(), Missing: errors.Is(err, group.ErrNoReplica), Log: log}
	}
	return sealResult{Log: log}
}

func (q *receiveRequest) Serve(ctx context.Context, s server, _ *ack) error {
	p, err := s.partition(q.Partition)
	if err != nil {
		return err
	}
	return p.startLearner(ctx, s.member, q.Epoch)
}

func (q *transferRequest) Serve(_ context.Context, s server, r *transferResponse) error {
	p, err := s.partition(q.Partition)
	if err == nil {
		r.CaughtUp, err = p.addLearner(q.Epoch, q.Node)
	}
	return err
}

func (q *abandonRequest) Serve(ctx context.Context, s server, _ *ack) error {
	p, err := s.partition(q.Partition)
	if err != nil {
		return err
	}
	return p.abandon(ctx, s.member, q.Epoch, q.Node)
}

func (q *scanRequest) Serve(_ context.Context, s server, r *scanResponse) error {
	p, err := s.partition(q.Partition)
	if err == nil {
		r.Page, err = p.page(q)
	}
	return err
}

// abandon cancels the transfer of the partition to node. It runs on that node and on the partition's
// leader.
func (p *Partition) abandon(ctx context.Context, m *membership.Member, epoch uint64, node string) error {
	if r := p.Replica(); r != nil && r.IsLeader() {
		r.RemoveLearner(serverOf(node))
		return nil
	}
	return p.inEpoch(ctx, epoch, func() error {
		if self := p.owner.self(m); node != self || p.currentRow.Load().isVoter(self) || p.Replica() == nil {
			return nil
		}
		_, err := p.Seal(nil)
		p.Discard()
		return err
	})
}

// addLearner starts or continues replicating to node, and reports whether node has caught up, except for
// the latest log entries.
func (p *Partition) addLearner(epoch uint64, node string) (caughtUp bool, err error) {
	current, r := p.currentRow.Load(), p.Replica()
	if current == nil || current.Epoch != epoch || r == nil || !r.IsLeader() {
		return false, errNotLeader
	}
	return r.AddLearner(raft.Server{
		Suffrage: raft.Nonvoter,
		ID:       serverOf(node),
		Address:  raft.ServerAddress(serverOf(node)),
	}), nil
}

// errNoRound is returned by a new metadata leader whose coordinator has not completed a round, and so does
// not know which nodes are shutting down.
var errNoRound = errors.New("leader has not reconciled the partitions yet")

// leave records that node is about to close, and counts the partitions that could not continue without it.
func (p *Partitions) leave(node string) (leaveResponse, error) {
	d := &p.departures
	number := p.rounds.lastStarted()
	d.mu.Lock()
	defer d.mu.Unlock()
	t, _, _ := p.table.load()
	if d.staying == nil || t == nil {
		return leaveResponse{}, errNoRound
	}
	d.leaving[node] = number
	d.staying = slices.DeleteFunc(d.staying, func(n string) bool { return n == node })
	r := leaveResponse{AllLeaving: len(d.staying) == 0 && !d.hasSpareNode}
	all := slices.Clone(d.pendingVoters)
	for i := range t.Rows {
		all = append(all, t.Rows[i].Voters)
	}
	for _, voters := range all {
		moving := len(voters) > t.ReplicationFactor // an extra voter is kept during a move; see nextVoters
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
