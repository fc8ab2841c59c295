package partition

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/codec"
	"github.com/inelpandzic/imdgo/internal/group"
	"github.com/inelpandzic/imdgo/internal/link"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/wait"
	"github.com/inelpandzic/imdgo/internal/wire"
)

// Question asks for the value under a key, on a node that has a copy of its partition.
type Question struct {
	Partition int
	Key       string
	part      *Partition // on the node that asks
	index     uint64     // the copy must have applied the log up to here
	offset    int        // of the rest of a large value
	version   uint64     // of that value, 0: any
	tried     int        // the number of nodes that could not answer
}

// Table returns this node's part of a map.
func (p *Partition) Table(name string) *fsm.Table {
	if t, ok := p.tables.Load(name); ok {
		return t.(*fsm.Table)
	}
	t, _ := p.tables.LoadOrStore(name, p.State.Table(name)) // which waits for the entry that is being applied
	return t.(*fsm.Table)
}

// ErrNoCopy is returned if a node has no copy of a partition, or only an old copy.
var ErrNoCopy = errors.New("the node has no recent copy of the partition")

// has reports whether this node has a copy that has applied the log up to an index.
func (p *Partition) has(index uint64) bool { return p.holds.Load() && p.HasApplied(index) }

// Read returns the entry under a key from this node's copy. The copy must have applied the log up
// to an index, and must have everything that readers on this node may have seen.
func (p *Partition) Read(ctx context.Context, t *fsm.Table, l group.Lookup, key string,
	index uint64) (group.Entry, error) {
	_, seen := p.Seen()
	return p.read(ctx, t, l, key, max(index, seen))
}

// read is Read for any node's readers. Only the leader can answer a linearizable read.
func (p *Partition) read(ctx context.Context, t *fsm.Table, l group.Lookup, key string,
	index uint64) (group.Entry, error) {
	e, err := p.Group.Read(ctx, t, l, key, func() (at int64, err error) {
		if l.Linearizable {
			at, err = p.confirm(ctx)
		}
		if !p.has(index) {
			err = ErrNoCopy
		}
		return at, err
	})
	if !e.Found() && !p.has(index) { // this node has given up its copy during the read
		return group.Entry{}, ErrNoCopy
	}
	return e, err
}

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
// enough, else from other nodes. count is the number of partitions that the caller knows.
func (p *Partitions) Read(ctx context.Context, l group.Lookup, count int,
	questions []Question) (found []group.Entry, err error) {
	defer forward.Catch(p.cfg.Fail, &err)
	all := p.All()
	if len(all) != count {
		return nil, errOtherCount
	}
	ctx, cancel := p.cfg.Home.Writes.Bound(ctx)
	defer cancel()
	found = make([]group.Entry, len(questions))
	var open []int
	for i, q := range questions {
		part := all[q.Partition]
		questions[i].part = part
		if found[i], err = part.Read(ctx, part.Table(l.Map), l, q.Key, 0); err != nil {
			_, questions[i].index = part.Seen()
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
		if err := questions[0].part.awaitAttempt(ctx, rounds); err != nil {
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
	maxVoters = maxCopies
	// maxSilent is how long a node may take to answer a question about its memory. Then another one
	// gets the question, and twice the time: all nodes may be slow.
	maxSilent = 200 * time.Millisecond
	// maxRetryPause is the longest pause before this node asks again.
	maxRetryPause = 100 * time.Millisecond
)

// retryPause waits if all nodes have been asked, longer each time. The log entry for which a reader
// waits may never come: users of a service can change the tokens that they send back.
func retryPause(ctx context.Context, tried int) {
	if tried > maxVoters {
		wait.Pause(ctx, min(behindPause<<min(tried-maxVoters-1, 16), maxRetryPause))
	}
}

// awaitAttempt returns when this node may ask again, or with the reason why it may not.
func (p *Partition) awaitAttempt(ctx context.Context, tried int) error {
	if retryPause(ctx, tried); ctx.Err() != nil {
		return p.of.cfg.Home.Writes.Unreached(ctx)
	}
	return p.Writes.Err()
}

// retry calls attempt until it succeeds, or ctx ends.
func (p *Partition) retry(ctx context.Context, attempt func(ctx context.Context, tried int) bool) error {
	ctx, cancel := p.Writes.Bound(ctx)
	defer cancel()
	for tried := 0; !attempt(ctx, tried); tried++ {
		if err := p.awaitAttempt(ctx, tried); err != nil {
			return err
		}
	}
	return nil
}

// askNode sends a node a request about this partition, and reports whether the node has handled it.
func (p *Partition) askNode(ctx context.Context, node string, q *request) (response, bool) {
	m := p.of.member.Load()
	if m == nil || node == "" {
		return response{}, false
	}
	q.Items, q.Load.Node = []item{{Partition: int(p.number - 1)}}, m.Home().Incarnation
	ctx, cancel := p.attempt(ctx, node, askTimeout)
	defer cancel()
	r, err := p.of.exchange(ctx, m, node, q)
	return r, err == nil && len(r.Items) == 1 && r.Items[0].Error == ""
}

// nodeFor returns the node that gets a question next. Usually the leader has the newest entries.
func (p *Partition) nodeFor(tried int) string {
	if l, ok := p.KnownLeader(); ok && tried == 0 {
		return string(wire.Address(l.Addr, l.Incarnation))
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
	} else if answers, err = m.Hub().Call(ctx, addr, link.Recipient{
		Incarnation: incarnation,
		Kind:        ReadKind,
	}, link.Bytes(body)); err != nil {
		p.cfg.Log.Debug("reading from another node", "node", node, "error", err)
		return append(some, open...)
	}
	r := codec.Reader{Rest: answers}
	for n, i := range some {
		code := r.Byte("code")
		if r.Err != nil { // the answer had no room for the rest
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

// ReadKind is the kind of the requests for values, see internal/link.
const ReadKind link.Kind = 19

const (
	// A request is full when it reaches maxQuestions bytes, and an answer at maxValues bytes.
	maxQuestions = 128 << 10
	maxValues    = 128 << 10
)

// The codes of answers.
const (
	refused byte = iota // this node has no copy, or an old one
	absent
	found
)

// serveRead answers a request for values.
func (p *Partitions) serveRead(in *link.Incoming, mayWait bool) bool {
	if len(in.Body) > 0 && in.Body[0] != 0 && !mayWait {
		return false // a linearizable read waits for a majority
	}
	m := p.member.Load()
	if m == nil || !m.IsMember(in.ID()) {
		in.Refuse(link.Failed, errors.New("only members read partitions"))
		return true
	}
	in.Answer(p.look(m.Home().Context(), in.Body), mayWait)
	return true
}

// look looks up the values that a request asks for. If they take too much room, the last ones are
// missing.
func (p *Partitions) look(ctx context.Context, body []byte) (answers []byte) {
	r := codec.Reader{Rest: body}
	l, all := readLookup(&r), p.All()
	for len(r.Rest) > 0 && len(answers) < maxValues {
		q := readQuestion(&r)
		if r.Err != nil || q.Partition >= len(all) {
			return append(answers, refused)
		}
		answers = all[q.Partition].look(ctx, l, &q, answers)
	}
	return answers
}

// look appends the answer to one question.
func (p *Partition) look(ctx context.Context, l group.Lookup, q *Question, answers []byte) []byte {
	t := p.Table(l.Map)
	e, err := p.read(ctx, t, l, q.Key, q.index)
	_, index := p.Seen() // after the read: the value may be that new
	if err != nil {
		return append(answers, refused)
	}
	own, _ := e.Own()
	if own == nil {
		return appendNumber(append(answers, absent), index)
	}
	t.MarkRead(own)
	return appendValue(answers, &e, index, q)
}

// confirm makes sure that this node leads, and has applied everything that was acknowledged before.
// It returns the time for which that holds.
func (p *Partition) confirm(ctx context.Context) (int64, error) {
	r := p.Replica()
	if r == nil {
		return 0, errNotLeader
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	at, err := r.ReadPoint(ctx)
	if err == nil && (!r.AwaitApplied(ctx, at.Index) || !p.of.InContact()) {
		err = errNotLeader
	}
	return at.Time, err
}

// errMalformed is returned for a message that another node cannot have sent.
var errMalformed = fmt.Errorf("%w: a malformed question about a partition", forward.ErrInvalid)
