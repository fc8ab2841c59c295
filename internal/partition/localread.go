package partition

import (
	"context"
	"errors"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/codec"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// maxInlineValue is the size of the largest value that a scan returns inline. The caller fetches larger
// values by key.
const maxInlineValue = 32 << 10

// ErrNoReplica is returned if a node's replica of a partition is missing or stale.
var ErrNoReplica = errors.New("partition replica is missing or stale")

// Table returns this partition's local shard of the named map.
func (p *Partition) Table(name string) *fsm.Table {
	if t, ok := p.tables.Load(name); ok {
		return t.(*fsm.Table)
	}
	t, _ := p.tables.LoadOrStore(name, p.State.Table(name)) // slow: waits for any log entry being applied
	return t.(*fsm.Table)
}

// canServe reports whether this node holds a replica that has applied the log up to index.
func (p *Partition) canServe(index uint64) bool {
	return p.hasReplica.Load() && p.epochs.HasApplied(index)
}

// IsCurrent reports whether this node holds a replica that has applied all that earlier reads on this node have
// observed.
func (p *Partition) IsCurrent() bool {
	_, seen := p.Seen()
	return p.canServe(seen)
}

// Read returns the cache entry for key from the local replica. It returns [ErrNoReplica] unless the replica
// has applied the log up to the highest index that any earlier read on this node has observed.
func (p *Partition) Read(ctx context.Context, t *fsm.Table, l group.ReadOptions, key string) (group.Entry, error) {
	_, seen := p.Seen()
	return p.read(ctx, t, l, key, seen)
}

// read is like Read, but requires index, whatever earlier reads on this node have observed. Only the leader
// can serve a linearizable read.
func (p *Partition) read(ctx context.Context, t *fsm.Table, l group.ReadOptions, key string,
	index uint64) (group.Entry, error) {
	e, err := p.Group.Read(ctx, t, l, key, func() (at int64, err error) {
		if l.Linearizable {
			at, err = p.confirmLeadership(ctx)
		}
		if !p.canServe(index) {
			err = ErrNoReplica
		}
		return at, err
	})
	if !e.Found() && !p.canServe(index) { // the replica was dropped during the read
		return group.Entry{}, ErrNoReplica
	}
	return e, err
}

// serveRead handles a read request.
func (p *Partitions) serveRead(in *rpc.Incoming, mayBlock bool) bool {
	if len(in.Body) > 0 && in.Body[0] != 0 && !mayBlock {
		return false // a linearizable read waits for a quorum
	}
	m := p.member.Load()
	if m == nil || !m.IsMember(in.ID()) {
		in.Reject(rpc.Failed, errors.New("only members can read partitions"))
		return true
	}
	in.Respond(p.lookupKeys(m.Metadata().Context(), in.Body), mayBlock)
	return true
}

// lookupKeys looks up the keys in a read request, and returns the encoded response. It omits the remaining
// keys once the response is full.
func (p *Partitions) lookupKeys(ctx context.Context, body []byte) (resp []byte) {
	r := codec.Reader{Rest: body}
	l := decodeReadOptions(&r)
	all := p.All()
	for len(r.Rest) > 0 && len(resp) < maxReadResponse {
		q := decodeKeyRead(&r)
		if r.Err != nil || q.Partition >= len(all) {
			return append(resp, resultRejected)
		}
		resp = all[q.Partition].appendResult(ctx, l, &q, resp)
	}
	return resp
}

// appendResult looks up one key, and appends the result to resp.
func (p *Partition) appendResult(ctx context.Context, l group.ReadOptions, q *KeyRead, resp []byte) []byte {
	t := p.Table(l.Map)
	e, err := p.read(ctx, t, l, q.Key, q.index)
	_, index := p.Seen() // read last, so that the index is at least that of the value
	if err != nil {
		return append(resp, resultRejected)
	}
	local, _ := e.Local()
	if local == nil {
		return appendUvarint(append(resp, resultAbsent), index)
	}
	t.MarkRead(local)
	return appendValue(resp, &e, index, q)
}

// confirmLeadership verifies that this node is the leader and has applied every acknowledged write. It
// returns the cluster time at which the read index was taken.
func (p *Partition) confirmLeadership(ctx context.Context) (int64, error) {
	r := p.Replica()
	if r == nil {
		return 0, errNotLeader
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	at, err := r.ReadIndex(ctx)
	if err != nil {
		return at.Time, err
	}
	applied := r.AwaitApplied(ctx, at.Index)
	if !applied || !p.owner.InContact() {
		return at.Time, errNotLeader
	}
	return at.Time, nil
}

// page serves a scan request. It replaces each large value with an entry that holds only the key.
func (p *Partition) page(q *scanRequest) (*group.Page, error) {
	resets := p.State.Resets()
	if len(q.Lookup.Map) > command.MaxName || !p.canServe(q.Index) {
		return nil, ErrNoReplica
	}
	page, complete := p.Group.Page(p.Table(q.Lookup.Map), q.Lookup.Type, q.Selection)
	if !complete || page.Next.Resets != resets || !p.canServe(q.Index) {
		return nil, ErrNoReplica
	}
	for i, e := range page.Entries {
		if len(e.Bytes) > maxInlineValue {
			page.Entries[i] = group.Entry{Key: e.Key}
		}
	}
	return &page, nil
}
