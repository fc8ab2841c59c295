package partition

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// exchange sends a request to a member, and returns the response.
func (p *Partitions) exchange(ctx context.Context, m *membership.Member, to string, q *request) (response, error) {
	if serverOf(to) == m.Home().ServerID() {
		return p.handle(ctx, m, q), nil
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	addr, incarnation, err := addressOf(to)
	if err != nil {
		return response{}, err
	}
	body, err := value.Marshal(q)
	if err != nil {
		return response{}, err
	}
	b, err := m.Hub().Call(ctx, addr, rpc.Recipient{Incarnation: incarnation, Kind: Kind}, rpc.Bytes(body))
	var r response
	if err == nil {
		err = value.Unmarshal(b, maxMessage, &r)
	}
	if err == nil && r.Refused != "" {
		err = errors.New(r.Refused)
	}
	if err != nil {
		err = fmt.Errorf("asking %s about partitions: %w", to, err)
	}
	return r, err
}

// serve answers a request of another member.
func (p *Partitions) serve(in *rpc.Incoming, mayWait bool) bool {
	if !mayWait {
		return false
	}
	m := p.member.Load()
	var q request
	err := value.Unmarshal(in.Body, maxMessage, &q)
	switch {
	case err != nil:
	case m == nil || !m.IsMember(in.ID()):
		err = errors.New("only members ask about partitions")
	case !q.bound(in.Sender):
		err = errMalformed
	default:
		r := p.handle(m.Home().Context(), m, &q)
		var b []byte
		if b, err = value.Marshal(&r); err == nil {
			in.Answer(b, true)
			return true
		}
	}
	in.Refuse(rpc.Failed, err)
	return true
}

// handle answers a request.
func (p *Partitions) handle(ctx context.Context, m *membership.Member, q *request) response {
	all := p.All()
	if (q.Ask == askOpen || q.Ask == askWhole || q.Ask == askLeave) && !m.Home().IsLeader() {
		return response{Refused: "this node is not the leader"}
	}
	switch q.Ask {
	case askLeave:
		p.Wake()
		if len(q.Items) != 1 || len(q.Items[0].Nodes) != 1 {
			return response{Refused: errMalformed.Error()}
		}
		return p.leave(q.Items[0].Nodes[0])
	case askWhole:
		missing, err := p.whatIsMissing(ctx)
		if err != nil {
			return response{Refused: err.Error()}
		}
		return response{Missing: missing}
	case askOpen:
		p.wanted.CompareAndSwap(nil, &q.Shape)
		p.Wake()
		return response{}
	}
	r := response{Items: make([]answer, len(q.Items))}
	if q.Ask == askPage && len(q.Items) == 1 && uint(q.Items[0].Partition) < uint(len(all)) {
		var err error
		if r.Page, err = all[q.Items[0].Partition].page(q.Scan); err != nil {
			r.Items[0].Error = err.Error()
		}
		return r
	}
	var handling panics.Group
	for i, it := range q.Items {
		if it.Partition < 0 || it.Partition >= len(all) {
			r.Items[i].Error = "this node does not know the partition yet"
			continue
		}
		handling.Go(func() { r.Items[i] = all[it.Partition].answer(ctx, m, q.Ask, &it) })
	}
	handling.Wait()
	return r
}

// answer handles the part of a request about this partition.
func (p *Partition) answer(ctx context.Context, m *membership.Member, a ask, it *item) (r answer) {
	var err error
	switch a {
	case askHalt:
		r.Report, err = p.halt(ctx, it.Generation, it.Nodes)
	case askReceive:
		err = p.receive(ctx, m, it.Generation)
	case askAdd:
		r.Ready, err = p.add(it.Generation, it.Nodes)
	case askAbandon:
		err = p.abandon(ctx, m, it)
	default:
		err = fmt.Errorf("this release does not know request %d", a)
	}
	if err != nil {
		r.Error, r.Missing = err.Error(), errors.Is(err, group.ErrNoReplica)
	}
	return r
}

// abandon ends the way of the partition to a node, which is this one or a follower.
func (p *Partition) abandon(ctx context.Context, m *membership.Member, it *item) error {
	if len(it.Nodes) != 1 {
		return errMalformed
	}
	if r := p.Replica(); r != nil && r.IsLeader() {
		r.Unfeed(serverOf(it.Nodes[0]))
		return nil
	}
	return p.inGeneration(ctx, it.Generation, func() error {
		if self := p.of.self(m); it.Nodes[0] != self || p.newest.Load().isVoter(self) || p.Replica() == nil {
			return nil
		}
		_, err := p.Stop(nil)
		p.Forget()
		return err
	})
}

// add has this leader send its state and its log to a node, and reports whether the node has
// everything, apart from the latest entries.
func (p *Partition) add(generation uint64, nodes []string) (ready bool, err error) {
	newest, r := p.newest.Load(), p.Replica()
	if newest == nil || newest.Epoch != generation || r == nil || !r.IsLeader() || len(nodes) != 1 {
		return false, errNotLeader
	}
	return r.Feed(raft.Server{
		Suffrage: raft.Nonvoter,
		ID:       serverOf(nodes[0]),
		Address:  raft.ServerAddress(serverOf(nodes[0])),
	}), nil
}

// errNotLooked is the answer of a home leader that does not know yet which nodes stay.
const errNotLooked = "the leader has not looked at the partitions yet"

// leave records that a node is about to close, and counts its partitions that the staying nodes
// could not go on with.
func (p *Partitions) leave(node string) response {
	l := &p.leaving
	number := p.looked.lastBegun()
	l.mu.Lock()
	defer l.mu.Unlock()
	t, _, _ := p.table.load()
	if l.stay == nil || t == nil {
		return response{Refused: errNotLooked}
	}
	l.nodes[node] = number
	l.stay = slices.DeleteFunc(l.stay, func(n string) bool { return n == node })
	r := response{NobodyStays: len(l.stay) == 0 && !l.spare}
	all := slices.Clone(l.next)
	for i := range t.Rows {
		all = append(all, t.Rows[i].Voters)
	}
	for _, voters := range all {
		moves := len(voters) > t.ReplicationFactor // see withFiles
		if slices.Contains(voters, node) && (moves || !placement.Survives(voters, l.stay)) {
			r.Only++
		}
	}
	return r
}

// whatIsMissing says which copies are missing. Only the home leader knows.
func (p *Partitions) whatIsMissing(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	for last := p.looked.lastBegun(); ; {
		missing, next := p.looked.after(last)
		if next == nil {
			return missing, nil
		}
		p.Wake()
		select {
		case <-next:
		case <-ctx.Done():
			return "", errors.New("the leader has not looked at the partitions in time")
		}
	}
}
