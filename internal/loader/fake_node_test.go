package loader

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

const (
	cacheTimeout = 8 * time.Second
	bound        = time.Minute // after which a value that may have missed an invalidation is reloaded

	// The schema versions of the release under test, and of another one.
	ownSchema, otherSchema = 1, 2
)

func formatOf(schema uint32) command.Format {
	return command.NewFormat(uint8(value.Raw)).WithSchema(schema)
}

// A fakeNode implements [store], [host], and what package local needs.
type fakeNode struct {
	panics.Group
	closing context.Context
	cancel  context.CancelFunc
	failure atomic.Pointer[error]
	isFull  atomic.Bool // there is no memory for node-local values
}

func newFakeNode() *fakeNode {
	n := new(fakeNode)
	n.closing, n.cancel = context.WithCancel(context.Background())
	return n
}

func (n *fakeNode) close() {
	n.Close()
	n.cancel()
	n.Wait()
}

func (n *fakeNode) Closing() context.Context { return n.closing }
func (n *fakeNode) Fail(err error)           { n.failure.CompareAndSwap(nil, &err) }

func (n *fakeNode) Failure() error {
	if err := n.failure.Load(); err != nil {
		return *err
	}
	return nil
}

func (n *fakeNode) Err() error {
	if n.closing.Err() != nil || n.Failure() != nil {
		return errs.ErrClosed
	}
	return nil
}

func (n *fakeNode) CheckUsable(ctx context.Context) error {
	if err := n.Err(); err != nil || ctx.Err() == nil {
		return err
	}
	return errs.WithContext(ctx, errs.ErrTimeout)
}

func (n *fakeNode) Now() node.Moment                  { return node.Moment{At: time.Now()} }
func (n *fakeNode) Since(m node.Moment) time.Duration { return time.Since(m.At) }
func (n *fakeNode) Remaining(int64) time.Duration     { return 0 }
func (n *fakeNode) Time() (int64, bool)               { return time.Now().UnixNano(), true }

func (n *fakeNode) MaxLocalBytes() int64 {
	if n.isFull.Load() {
		return 0
	}
	return 1 << 20
}

func (n *fakeNode) MemoryBudget() int64 { return 64 << 20 }
func (n *fakeNode) Reserve(int64)       {}
func (n *fakeNode) OnShrink(func())     {}

// A fakeMap implements [table] and [schema]. If it has two shards, the second holds the keys that start with "2/".
type fakeMap struct {
	settings
	shards           []*fakeShard
	otherReleaseRuns atomic.Bool
}

func (m *fakeMap) shardOf(key string) *fakeShard {
	if strings.HasPrefix(key, "2/") {
		return m.shards[len(m.shards)-1]
	}
	return m.shards[0]
}

func (m *fakeMap) Route(_ context.Context, _ time.Time, keys []kv.Key) ([]hit, error) {
	hits := make([]hit, len(keys))
	for i, key := range keys {
		hits[i] = hit{m.shardOf(key.Encoded), group.Entry{Key: key.Encoded}}
	}
	return hits, nil
}

func (m *fakeMap) Probe(ctx context.Context, deadline time.Time, hits []hit) (responded bool) {
	responded = true
	for i, h := range hits {
		s := m.shardOf(h.Key)
		readsReplica := m.isEventual() && s.Outage() != 0 && s.Period().HasReplica && !s.isLagging()
		if (m.isLocal() && m.isCurrent(s)) || readsReplica || s.reachLeader(ctx, time.Until(deadline)) {
			hits[i].Entry = s.lookUp(h.Key)
		} else if s.Outage() == 0 {
			responded = false
		}
	}
	return responded
}

func (m *fakeMap) FindLocal(key string) (group.Entry, bool) {
	s := m.shardOf(key)
	if !m.isCurrent(s) {
		return group.Entry{}, false
	}
	return s.Peek(key)
}

// isCurrent reports whether the replica has the map's consistency. A read lease ends with the start of an outage.
func (m *fakeMap) isCurrent(s *fakeShard) bool { return !m.guarantee.Bounded || s.Outage() == 0 }

func (m *fakeMap) StoredAt(e group.Entry) int64 { return int64(e.Birth) }

// InDoubt does not spread the reloads.
func (m *fakeMap) InDoubt(_ shard, key string, stored int64) bool {
	s := m.shardOf(key)
	covered := read(s, func() int64 { return s.checkInsEnd })
	if s.PrecedesGap(stored) {
		covered = read(s, func() int64 { return s.gapEnd })
	}
	return covered != 0 && time.Since(time.Unix(0, max(stored, covered))) >= max(bound, m.guarantee.Staleness)
}

func (m *fakeMap) IsDue(e group.Entry) bool {
	return e.Found() && m.Age(e) >= m.refreshAfter
}

func (m *fakeMap) Age(e group.Entry) time.Duration { return time.Since(time.Unix(0, int64(e.Birth))) }

func (m *fakeMap) Observe() {}

func (m *fakeMap) WriteTTL(opts kv.WriteOptions) (command.TTL, error) { return opts.TTL, opts.Err }
func (m *fakeMap) Lifetime(ttl command.TTL) time.Duration             { return time.Duration(ttl.Nanoseconds) }
func (m *fakeMap) CheckValue(v kv.Value) error                        { return v.Err }

func (m *fakeMap) SchemaInUse(version uint32) bool {
	return version == ownSchema || m.otherReleaseRuns.Load()
}
func (m *fakeMap) IsForeign(f command.Format) bool { return f.Schema() != ownSchema }
func (m *fakeMap) WarnUnreadable(error)            {}

func (m *fakeMap) IsContested(e group.Entry) bool {
	return e.Found() && m.IsForeign(e.Format) && m.SchemaInUse(e.Format.Schema())
}

func (m *fakeMap) Adapt(f command.Format, data []byte) ([]byte, error) {
	if m.IsForeign(f) {
		return nil, errs.ErrMapMismatch
	}
	return data, nil
}
