package partition

import (
	"context"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/codec"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// Fetch is Read on any node that has a copy. It asks the leader first.
func (p *Partition) Fetch(ctx context.Context, l group.Lookup, key string, index uint64) (group.Entry, error) {
	_, seen := p.Seen()
	found := make([]group.Entry, 1)
	q := Question{Partition: int(p.number - 1), Key: key, part: p, index: max(index, seen)}
	if err := p.of.fetch(ctx, l, []Question{q}, []int{0}, found); err != nil {
		return group.Entry{}, err
	}
	return found[0], nil
}

// Read returns the entries under several keys: from this node's copies where they are recent
// enough, else from other nodes. count is the number of partitions that the caller knows. After an
// error, the result has the entries that have arrived.
func (p *Partitions) Read(ctx context.Context, l group.Lookup, count int, questions []Question) ([]group.Entry, error) {
	all := p.All()
	if len(all) != count {
		return nil, errOtherCount
	}
	for i, q := range questions {
		questions[i].part = all[q.Partition]
	}
	return p.read(ctx, l, questions)
}

func (p *Partitions) read(ctx context.Context, l group.Lookup, questions []Question) (found []group.Entry, err error) {
	defer errs.Catch(p.cfg.Fail, &err)
	ctx, cancel := p.cfg.Home.Writes.Bound(ctx)
	defer cancel()
	found = make([]group.Entry, len(questions))
	var open []int
	for i, q := range questions {
		if found[i], err = q.part.Read(ctx, q.part.Table(l.Map), l, q.Key, 0); err != nil {
			_, questions[i].index = q.part.Seen()
			open = append(open, i)
		}
	}
	return found, p.fetch(ctx, l, questions, open, found)
}

// fetch asks nodes with copies the open questions. It asks each node once, unless the node cannot
// answer.
func (p *Partitions) fetch(ctx context.Context, l group.Lookup, questions []Question, open []int,
	values []group.Entry) error {
	ctx, cancel := p.cfg.Home.Writes.Bound(ctx)
	defer cancel()
	for rounds := 0; len(open) > 0; rounds++ {
		if err := questions[0].part.awaitAttempt(ctx, rounds, l.Linearizable); err != nil {
			for _, i := range open {
				values[i] = group.Entry{} // it may be a part of a value
			}
			return err
		}
		nodes := make(map[string][]int) // the questions for each node
		for _, i := range open {
			q := &questions[i]
			node := q.part.nodeFor(q.tried)
			nodes[node] = append(nodes[node], i)
		}
		var mu sync.Mutex // guards open
		asked, received := len(open), offsets(questions)
		open = nil
		var asking panics.Group
		for node, some := range nodes {
			asking.Go(func() {
				left := p.ask(ctx, node, l, questions, some, values)
				mu.Lock()
				defer mu.Unlock()
				open = append(open, left...)
			})
		}
		asking.Wait()
		if len(open) < asked || offsets(questions) > received {
			rounds = 0 // large values arrive in several rounds
		}
	}
	return nil
}

// offsets returns the size of all parts of values that have arrived.
func offsets(questions []Question) (sum int) {
	for _, q := range questions {
		sum += int(q.offset)
	}
	return sum
}

const (
	// maxVoters is the maximum number of nodes that can answer a question.
	maxVoters = MaxCopies
	// maxSilent is how long a node may take to answer a question about its memory. Then another one
	// gets the question, and twice the time: all nodes may be slow.
	maxSilent = 200 * time.Millisecond
	// maxRetryPause is the longest pause before this node asks again.
	maxRetryPause = 100 * time.Millisecond
)

// retryPause waits if all nodes have been asked, longer each time. The log entry for which a reader
// waits may never come: users of a service can change the bookmarks that they send back.
func retryPause(ctx context.Context, tried int) {
	if tried > maxVoters {
		wait.Pause(ctx, min(behindPause<<min(tried-maxVoters-1, 16), maxRetryPause))
	}
}

// awaitAttempt returns when this node may ask again, or with the reason why it may not.
// A request that any replica can serve fails fast only after it has tried them all.
func (p *Partition) awaitAttempt(ctx context.Context, tried int, needsLeader bool) error {
	if tried > maxVoters {
		var stop context.CancelFunc
		ctx, stop = p.Writes.UntilQuorumLost(ctx)
		defer stop()
	}
	if retryPause(ctx, tried); ctx.Err() != nil {
		return p.of.cfg.Home.Writes.Unreached(ctx)
	}
	if err := p.Writes.Err(); err != nil || !needsLeader {
		return err
	}
	return p.Writes.FailFast(ctx)
}

// retry calls attempt until it succeeds, or ctx ends.
func (p *Partition) retry(ctx context.Context, needsLeader bool,
	attempt func(ctx context.Context, tried int) bool) error {
	ctx, cancel := p.Writes.Bound(ctx)
	defer cancel()
	for tried := 0; !attempt(ctx, tried); tried++ {
		if err := p.awaitAttempt(ctx, tried, needsLeader); err != nil {
			return err
		}
	}
	return nil
}

// nodeFor returns the node that gets a question next. Usually the leader has the newest entries.
func (p *Partition) nodeFor(tried int) string {
	if l, ok := p.KnownLeader(); ok && tried == 0 {
		return string(transport.Address(l.Addr, l.Incarnation))
	}
	r := p.newest.Load()
	if r == nil {
		return ""
	}
	return r.voter(p.of.member.Load(), tried)
}

// ask asks one node some of the questions. It returns those that have no answer yet.
func (p *Partitions) ask(ctx context.Context, node string, l group.Lookup, questions []Question, some []int,
	values []group.Entry) (open []int) {
	defer func() {
		for _, i := range open {
			questions[i].tried++
		}
	}()
	m := p.member.Load()
	addr, incarnation, err := addressOf(node)
	if m == nil || err != nil {
		wait.Pause(ctx, behindPause) // this node is between two incarnations
		return some
	}
	body := appendLookup(nil, l)
	for n, i := range some {
		if len(body) > maxQuestions && n > 0 {
			open = some[n:]
			some = some[:n]
			break
		}
		body = questions[i].append(body)
	}
	first := &questions[some[0]] // a slow node loses all of its partitions at once
	timeout := maxSilent << min(first.tried, 8)
	if l.Linearizable { // the node waits for a majority
		timeout += askTimeout
	}
	ctx, cancel := first.part.attempt(ctx, node, timeout)
	defer cancel()
	var answers []byte
	if incarnation == m.Home().Incarnation {
		answers = p.look(ctx, body)
	} else if answers, err = m.Hub().Call(ctx, addr, rpc.Recipient{
		Incarnation: incarnation,
		Kind:        ReadKind,
	}, rpc.Bytes(body)); err != nil {
		p.cfg.Log.Debug("reading from another node", "node", node, "error", err)
		return append(some, open...)
	}
	r := codec.Reader{Rest: answers}
	for n, i := range some {
		code := r.Byte("code")
		if r.Err != nil { // the answer had no room for the rest
			return append(open, some[n:]...)
		}
		if code > found { // of a later release, so the rest cannot be read
			return append(open, some[n:]...)
		}
		whole := false
		if code != refused {
			whole, err = p.take(&r, code, &questions[i], &values[i])
			if !whole && err == nil {
				questions[i].tried-- // the rest of the value is on the same node
			}
		}
		if !whole {
			open = append(open, i)
		}
	}
	return open
}

// take takes the answer to a question. It returns false if a part of the value has yet to come, and
// an error if the answer cannot be right.
func (p *Partitions) take(r *codec.Reader, code byte, q *Question, v *group.Entry) (whole bool, err error) {
	index := r.Uvarint("index")
	if code == absent {
		*v = group.Entry{}
	} else if whole, err = readPart(r, v); err != nil {
		*v = group.Entry{}
	}
	v.Key, q.offset, q.version = q.Key, len(v.Bytes), v.Version
	if r.Err != nil {
		return false, r.Err
	}
	if code == absent || whole {
		q.part.Saw(index)
		return true, nil
	}
	return false, err
}

// AskLeader calls ask for the nodes that may lead the partition, until one has answered or ctx
// ends. It is a route for package lease.
func (p *Partition) AskLeader(ctx context.Context,
	ask func(ctx context.Context, addr string, incarnation transport.Incarnation) error) error {
	return p.retry(ctx, true, func(ctx context.Context, tried int) bool {
		node := p.nodeFor(tried)
		ctx, cancel := p.attempt(ctx, node, askTimeout)
		defer cancel()
		addr, incarnation, err := addressOf(node)
		return err == nil && ask(ctx, addr, incarnation) == nil
	})
}
