package group

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/failpoint"
	"github.com/inelpandzic/imdgo/internal/store"
)

// An Entry is a cache entry as returned by a read, from this node or another. Callers must not modify
// Bytes.
type Entry struct {
	Key     string `msgpack:"key"`
	Bytes   []byte `msgpack:"value"`
	Version uint64 `msgpack:"version"` // 0 if the key was not found
	Expiry  int64  `msgpack:"expiry"`  // in cluster time; 0 if the entry does not expire

	Format command.Format `msgpack:"format"`
	Birth  uint64         `msgpack:"birth"` // cluster time from which the entry's age counts; a [store.Birth]
	Tags   command.Tags   `msgpack:"tags"`

	entry *store.Entry
	value *store.Value
}

// EntryOf returns the Entry for a value in the local state.
func EntryOf(e *store.Entry, v *store.Value) Entry {
	return Entry{e.Key(), v.Bytes(), v.Version(), v.Expiry(), v.Format(), uint64(v.Birth()), v.Tags(), e, v}
}

// Found reports whether the key was found.
func (e *Entry) Found() bool { return e.Version != 0 }

// Local returns the underlying entry in the local state, or nil if e came from another node.
func (e *Entry) Local() (*store.Entry, *store.Value) { return e.entry, e.value }

// ReadOptions identifies the map to read, and the required consistency.
type ReadOptions struct {
	Type command.MapType `msgpack:"type"`
	Map  string          `msgpack:"map"`
	// Linearizable requires the result to reflect every write acknowledged before the call.
	Linearizable bool `msgpack:"linearizable"`
}

// Expired reports whether an entry with the given expiry has expired, for the purposes of a local read.
func (g *Group) Expired(expiry int64) bool { return expiry != 0 && g.Clock.Passed(expiry) }

// Read looks key up in the local state. It does not mark the entry as read.
//
// await must block until the state is recent enough, and return the Time of the [ReadIndex] that it used,
// or 0 if it needed none. If the state is reset during the read, Read calls await again.
func (g *Group) Read(ctx context.Context, t *fsm.Table, opts ReadOptions, key string,
	await func() (readTime int64, err error)) (Entry, error) {
	for {
		resets := g.State.Resets()
		readTime, err := await()
		if err != nil {
			return Entry{}, err
		}
		var found Entry
		e, v := t.Lookup(opts.Type, key)
		switch {
		case v == nil:
		case g.needsTimestamp(v.Expiry(), readTime):
			if _, err := g.Writes.Barrier(ctx); err != nil {
				return Entry{}, err
			}
			continue
		case !g.isExpired(v.Expiry(), opts.Linearizable):
			found = EntryOf(e, v)
		default: // expired, unless a write extended its TTL after the lookup
			if _, current := t.Lookup(opts.Type, key); current != v {
				continue
			}
		}
		if g.State.Resets() == resets {
			return found, nil
		}
	}
}

// isExpired reports whether expiry has passed. A linearizable read compares it with the timestamp of the
// last applied log entry, as a write does. Other reads use the local clock.
func (g *Group) isExpired(expiry int64, linearizable bool) bool {
	if linearizable {
		return expiry != 0 && expiry <= g.State.Clock()
	}
	return g.Expired(expiry)
}

// needsTimestamp reports whether a linearizable read at cluster time readTime must wait for a newer
// timestamp to be committed before it can tell whether a cache entry has expired. That is the case if
// expiry lies between the last applied timestamp and readTime. If the read reported the entry as expired, a
// later leader could still commit a batch with a timestamp before expiry, and the entry would reappear.
func (g *Group) needsTimestamp(expiry, readTime int64) bool {
	if readTime == 0 || expiry == 0 {
		return false
	}
	isBetween := expiry <= readTime && expiry > g.State.Clock()
	return isBetween || !g.Clock.Known()
}

// A Cursor is a position in a scan of a map. The zero Cursor precedes all entries.
type Cursor struct {
	Node   string `msgpack:"node"`   // the node being scanned; After is valid only on that node
	Resets uint64 `msgpack:"resets"` // that node's count of state resets; a reset invalidates After
	After  uint64 `msgpack:"after"`  // node-local sequence number of the last entry scanned

	// Until is the sequence number of the newest entry when the scan started. The scan ends there, or it would never
	// end if it is slower than the writers. Zero means unknown, as in a cursor that an earlier release has passed on.
	Until uint64 `msgpack:"until,omitempty"`
}

// PageRequest holds the parameters of a request for a [Page].
type PageRequest struct {
	From   Cursor `msgpack:"from"`
	Prefix string `msgpack:"prefix"` // only keys whose text form (value.KeyText) has this prefix
	Limit  int    `msgpack:"limit"`  // maximum number of entries
}

// A Page holds one batch of entries from a scan.
type Page struct {
	Entries []Entry `msgpack:"entries"`
	Next    Cursor  `msgpack:"next"`
	More    bool    `msgpack:"more"` // more entries may follow
	Len     int     `msgpack:"len"`  // total number of entries in the map
}

const (
	// maxPageBytes is the size above which a page accepts no more entries.
	maxPageBytes = 128 << 10
	// entryOverhead is the maximum encoded size of an [Entry], excluding its key, value and tags.
	entryOverhead = 104
)

// EntryKeyKind returns how the keys of the entries in a map of type t are encoded.
func EntryKeyKind(t command.MapType) value.KeyKind {
	if t.IsInvalidation() {
		return value.String
	}
	return value.KeyKind(t.KeyKind())
}

// Page returns a page of entries from the local state. It omits the entries that were added after the scan started. If
// the state was reset since the cursor was issued, the scan restarts at the first entry. ok is false if the state was
// reset during the call.
func (g *Group) Page(t *fsm.Table, kind command.MapType, req PageRequest) (p Page, ok bool) {
	p.Next = Cursor{Node: req.From.Node, Resets: g.State.Resets(), Until: req.From.Until}
	if req.From.Resets != p.Next.Resets {
		req.From.After = 0
	}
	if req.From.After == 0 || p.Next.Until == 0 {
		p.Next.Until = t.LastNumber()
	}
	keys := EntryKeyKind(kind)
	size := 0
	isPastEnd := false
	p.Next.After, p.More = t.Page(kind, req.From.After, func(e *store.Entry, v *store.Value) bool {
		isPastEnd = e.Number() > p.Next.Until
		if isPastEnd || size > maxPageBytes || len(p.Entries) >= req.Limit {
			return false
		}
		size++ // count skipped entries too, so the scan ends even if no key matches
		matches := req.Prefix == "" || strings.HasPrefix(value.KeyText(keys, e.Key()), req.Prefix)
		if matches && !g.Expired(v.Expiry()) {
			p.Entries = append(p.Entries, EntryOf(e, v))
			size += entryOverhead + len(e.Key()) + len(v.Bytes()) + len(v.Tags())
		}
		return true
	})
	p.More = p.More && !isPastEnd
	if t.Is(kind) {
		p.Len = t.Len()
	}
	return p, g.State.Resets() == p.Next.Resets
}

// A ReadIndex is a log index and a cluster time. A replica that has applied the log up to Index holds every
// write that was acknowledged before the read index was requested.
type ReadIndex struct {
	Index uint64 `msgpack:"index"`
	Time  int64  `msgpack:"time"` // cluster time
}

// errNotConfirmed is returned if this node is not the leader, or a quorum does not confirm that it is.
var errNotConfirmed = errors.New("leadership not confirmed by a quorum")

// ReadIndex returns a read index for linearizable reads (Raft thesis, section 6.4), if this node is the
// leader. It appends nothing to the log, so it never waits for a disk.
//
// The leader records its commit index, and then requests the other voters' terms. If a quorum is still in
// the leader's term, no other leader existed when they responded, so no write beyond the commit index can
// have been acknowledged. Raft's VerifyLeader is not sufficient: it accepts responses to heartbeats sent
// before the read, and so allows stale reads. The commit index must belong to the current
// term, because until then a new leader may not know which earlier entries are committed.
//
// A node that is elected right after a restart does not know the cluster time until it has queried the
// other nodes. It returns an error until then, because expired entries would appear to be live.
func (r *Replica) ReadIndex(ctx context.Context) (ReadIndex, error) {
	term := r.currentTerm()
	if !r.IsLeader() || r.currentTerm() != term {
		return ReadIndex{}, errNotConfirmed
	}
	committed := r.raft.CommitIndex()
	p := ReadIndex{Time: r.Clock().Now()}
	if p.Time == 0 {
		return ReadIndex{}, errNotConfirmed // the cluster time is unknown
	}
	var entry raft.Log
	if err := r.log.GetLog(committed, &entry); err != nil || entry.Term != term {
		return ReadIndex{}, errors.Join(errNotConfirmed, err)
	}
	p.Index = lastCommand(r.log, entry, r.fsm.lastApplied.Load)
	failpoint.At("read index taken", r.Clock().Source)
	confirmed := r.confirmTerm(ctx, term)
	if !confirmed {
		return ReadIndex{}, errNotConfirmed
	}
	return p, nil
}

// HasQuorum reports whether a quorum confirms within a second that this node is still the leader.
func (r *Replica) HasQuorum(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_, err := r.ReadIndex(ctx)
	return err == nil
}

// lastCommand returns the index of the last command at or before entry. Raft's internal entries, such as
// barriers, never reach the state machine, so a reader that waited for their indexes could block
// indefinitely. lastApplied returns the index of the last applied command. If an entry is missing from the
// log, it has just been applied and compacted, so lastCommand returns the current result of lastApplied.
func lastCommand(log raft.LogStore, entry raft.Log, lastApplied func() uint64) uint64 {
	index := entry.Index
	for ; index > lastApplied() && entry.Type != raft.LogCommand; index-- {
		if log.GetLog(index-1, &entry) != nil {
			return lastApplied()
		}
	}
	return index
}
