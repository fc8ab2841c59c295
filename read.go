package imdgo

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// read is Read of both kinds of maps.
func (e *entries[K, V]) read(ctx context.Context, key K, opts []ReadOption) (entry Entry[V], err error) {
	how, err := e.readSettings(opts)
	if err == nil {
		entry, err = e.readAs(ctx, key, how)
	}
	if how.Bounded && !how.Linearizable && !errors.Is(err, ErrStale) &&
		(errors.Is(err, ErrTimeout) || errors.Is(err, ErrNoLeader)) {
		err = fmt.Errorf("%w: %w", ErrStale, err)
	}
	return entry, wrap("reading", e.name, err)
}

func (e *entries[K, V]) readAs(ctx context.Context, key K, how readSettings) (Entry[V], error) {
	s, found, err := e.look(ctx, key, how)
	if err != nil {
		return Entry[V]{}, err
	}
	return e.take(s, &found)
}

// look returns the entry under a key, and its shard.
func (e *entries[K, V]) look(ctx context.Context, key K, how readSettings) (s *shard, found group.Entry, err error) {
	if err := e.cache.usable(ctx); err != nil {
		return nil, found, err
	}
	k := value.EncodeKey(key)
	if s, err = e.find(ctx, key, k); err == nil {
		found, err = s.look(ctx, k, how)
	}
	return s, found, err
}

// take decodes the result of a read, and counts a hit or a miss. A hit is a use.
func (e *entries[K, V]) take(s *shard, found *group.Entry) (entry Entry[V], err error) {
	defer forward.Catch(e.cache.fail, &err)
	if !found.Found() {
		e.usage.misses.add()
		return entry, ErrNotFound
	}
	entry = Entry[V]{Version: Version(found.Version), ExpiresAt: e.cache.expiresAt(found.Deadline)}
	decoded, err := e.decodeFound(s, found)
	if err != nil {
		e.usage.misses.add()
		return entry, unreadable[V](err)
	}
	if own, _ := found.Own(); own != nil {
		s.table.MarkRead(own)
	}
	if e.idle != 0 && e.cache.node.Passed(found.Deadline-e.lead) {
		e.use(s, found.Key, found.Deadline)
	}
	e.usage.hits.add()
	entry.Value = decoded
	return entry, nil
}

// decodeFound decodes a value. Callers share the values of this node's copy of a shard. Without a
// shard, the value belongs to the caller.
func (e *entries[K, V]) decodeFound(s *shard, found *group.Entry) (V, error) {
	if own, v := found.Own(); own != nil && s != nil {
		return e.decode(s.table, own, v)
	}
	return e.codec.Decode(found.Bytes)
}

// items returns a loop over the entries that walk visits, without the entries that K or V cannot
// hold. For shared, see decodeFound. A panic of imdgo stops the node, and ends the loop with an
// error. A panic of the loop's body belongs to the user.
func (e *entries[K, V]) items(what string, shared *shard,
	walk func(visit func(group.Entry) bool) error) iter.Seq2[Item[K, V], error] {
	return func(yield func(Item[K, V], error) bool) {
		inBody := false // stays true after a break
		err := func() (err error) {
			defer func() {
				if !inBody && e.cache.stopIf(recover()) {
					err = e.cache.open()
				}
			}()
			return walk(func(found group.Entry) bool {
				key, err := value.DecodeKey[K](found.Key)
				if err != nil {
					return true // for example, K is int32, and the key needs an int64
				}
				decoded, err := e.decodeFound(shared, &found)
				if err != nil {
					e.warnUnreadable(err)
					return true
				}
				inBody = true
				inBody = !yield(Item[K, V]{key, decoded}, nil)
				return !inBody
			})
		}()
		if err != nil && !inBody {
			yield(Item[K, V]{}, wrap(what, e.name, err))
		}
	}
}

// look returns the entry under a key: from this node's copy if the copy is recent enough, else from
// another node. It counts no hit and no miss.
func (s *shard) look(ctx context.Context, key string, how readSettings) (found group.Entry, err error) {
	defer forward.Catch(s.cache.fail, &err)
	if s.part != nil {
		return s.lookInPartition(ctx, key, how)
	}
	if found, err = s.cache.node.Reads.Read(ctx, s.table, s.target.Type, key, how); err != nil || found.Found() {
		return found, err
	}
	if err := s.cache.open(); err != nil { // a node that closes drops its entries
		return found, err
	}
	return found, s.checkType()
}

func (s *shard) lookInPartition(ctx context.Context, key string, how readSettings) (found group.Entry, err error) {
	if of := how.After.Cluster; of != 0 && of != s.cache.node.Cluster() { // its indexes say nothing here
		sameCluster := readSettings{After: node.Position{Cluster: of}}
		if _, err := s.cache.node.Reads.Await(ctx, sameCluster); err != nil {
			return found, err
		}
	}
	l, index := lookup(s.target, how), how.After.Partition(s.number)
	if !l.Linearizable {
		if found, err = s.part.Read(ctx, s.table, l, key, index); err != partition.ErrNoCopy {
			return found, err
		}
	}
	return s.part.Fetch(ctx, l, key, index)
}

// checkType returns ErrMapMismatch if the map exists with another type.
func (s *shard) checkType() error {
	if kind, ok := s.table.Kind(); ok && kind != s.target.Type {
		return mismatch(kind, s.target.Type)
	}
	return nil
}

// lookup names a map for the nodes that have its entries.
func lookup(target command.Target, how readSettings) group.Lookup {
	return group.Lookup{Type: target.Type, Map: target.Name, Linearizable: how.Linearizable || how.Bounded}
}
