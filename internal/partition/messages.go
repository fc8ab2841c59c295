package partition

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/cluster"
	"github.com/inelpandzic/imdgo/internal/group"
	"github.com/inelpandzic/imdgo/internal/link"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/roster"
	"github.com/inelpandzic/imdgo/internal/value"
)

// Kind is the kind of the requests about partitions, see internal/link.
const Kind link.Kind = 18

const (
	// maxMessage is the maximum size of a request or a response.
	maxMessage = 256 << 10
	// maxPartitions is the maximum number of partitions.
	maxPartitions = roster.MaxPartitions
	// maxCopies is the maximum number of copies of a partition.
	maxCopies = 5
	// askTimeout bounds a request with its response.
	askTimeout = 2 * time.Second
)

// ask says what a request wants. The numbers are on the wire: new ones are only appended.
type ask uint8

const (
	askOpen ask = iota + 1 // create the partitions
	_
	askHalt    // end your replicas of these generations, and describe their logs
	askReceive // begin a replica without a vote
	askAdd     // you lead: send your state to a node, and say whether it has everything
	askWhole   // you are the home leader: do all partitions have all of their copies?
	askAbandon // a node shall not receive a partition any more: you are that node, or you lead
	askLeave   // you are the home leader: this node is about to close, see Partitions.leave
	askLoad    // you lead: a value is missing, see Load
	askPage    // you have a copy: send some entries of a map
)

// request asks a node about some partitions.
type request struct {
	Ask    ask
	Copies int // of askOpen
	Items  []item
	Load   Load  // of askLoad
	Scan   *scan // of askPage
}

// item is the part of a request about one generation of a partition.
type item struct {
	Partition  int
	Generation uint64
	Nodes      []string // of askHalt: the followers that a leader waits for; of askAdd: the node
}

// response has an answer to each item.
type response struct {
	Refused     string // why the request was not handled, "" if it was
	NobodyStays bool   // of askLeave: all nodes are about to close
	Only        int    // of askLeave: the number of partitions that the staying nodes could not go on with
	Missing     string // of askWhole: what is missing, "" if nothing is
	Items       []answer
	Load        LoadState   // of askLoad
	Page        *group.Page // of askPage
}

// answer is the answer to one item.
type answer struct {
	Ready   bool // of askAdd: the node has everything
	Error   string
	Missing bool             // of askHalt: the node has no replica, although it should
	Report  placement.Report // of askHalt
}

// exchange sends a request to a member, and returns the response.
func (p *Partitions) exchange(ctx context.Context, m *cluster.Member, to string, q *request) (response, error) {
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
	b, err := m.Hub().Call(ctx, addr, link.Recipient{Incarnation: incarnation, Kind: Kind}, link.Bytes(body))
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
func (p *Partitions) serve(in *link.Incoming, mayWait bool) bool {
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
	in.Refuse(link.Failed, err)
	return true
}

// bound makes a request of another node safe to use. It returns false if that node cannot have sent
// the request.
func (q *request) bound(from link.Sender) bool {
	q.Load.Node = from.From
	// no node closes in the name of another one
	return q.Ask != askLeave || slices.ContainsFunc(q.Items,
		func(it item) bool { return len(it.Nodes) == 1 && serverOf(it.Nodes[0]) == from.ID() })
}

// handle answers a request.
func (p *Partitions) handle(ctx context.Context, m *cluster.Member, q *request) response {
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
		p.wanted.CompareAndSwap(0, int32(min(max(q.Copies, 1), maxCopies)))
		p.Wake()
		return response{}
	}
	r := response{Items: make([]answer, len(q.Items))}
	if (q.Ask == askLoad || q.Ask == askPage) && len(q.Items) == 1 && uint(q.Items[0].Partition) < uint(len(all)) {
		var err error
		if part := all[q.Items[0].Partition]; q.Ask == askLoad {
			r.Load, err = part.load(ctx, &q.Load)
		} else {
			r.Page, err = part.page(q.Scan)
		}
		if err != nil {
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
func (p *Partition) answer(ctx context.Context, m *cluster.Member, a ask, it *item) (r answer) {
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
func (p *Partition) abandon(ctx context.Context, m *cluster.Member, it *item) error {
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

var errNotLeader = errors.New("this node does not lead the partition")

// add has this leader send its state and its log to a node, and reports whether the node has
// everything, apart from the latest entries.
func (p *Partition) add(generation uint64, nodes []string) (ready bool, err error) {
	newest, r := p.newest.Load(), p.Replica()
	if newest == nil || newest.Generation != generation || r == nil || !r.IsLeader() || len(nodes) != 1 {
		return false, errNotLeader
	}
	return r.Feed(raft.Server{
		Suffrage: raft.Nonvoter,
		ID:       serverOf(nodes[0]),
		Address:  raft.ServerAddress(serverOf(nodes[0])),
	}), nil
}
