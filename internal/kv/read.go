package kv

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// Read is Read of both kinds of maps.
func (e *Map[K, V]) Read(ctx context.Context, key K, how ReadOptions) (Entry[V], error) {
	got, err := e.ReadAs(ctx, key, how)
	if how.Bounded && !how.Linearizable && !errors.Is(err, errs.ErrStale) &&
		(errors.Is(err, errs.ErrTimeout) || errors.Is(err, errs.ErrNoLeader)) {
		err = fmt.Errorf("%w: %w", errs.ErrStale, err)
	}
	return got, errs.Wrap("reading", e.Name, err)
}

func (e *Map[K, V]) ReadAs(ctx context.Context, key K, how ReadOptions) (Entry[V], error) {
	s, found, err := e.Lookup(ctx, key, how)
	if err != nil {
		return Entry[V]{}, err
	}
	return e.DecodeEntry(s, &found)
}

// Lookup returns the entry under a key, and its shard.
func (e *Map[K, V]) Lookup(ctx context.Context, key K, how ReadOptions) (s *Shard, found group.Entry, err error) {
	if err := e.Store.Usable(ctx); err != nil {
		return nil, found, err
	}
	k := value.EncodeKey(key)
	if s, err = e.find(ctx, key, k); err == nil {
		found, err = s.Lookup(ctx, k, how)
	}
	return s, found, err
}

// DecodeEntry decodes the result of a read, and counts a hit or a miss. A hit is a use.
func (e *Map[K, V]) DecodeEntry(s *Shard, found *group.Entry) (got Entry[V], err error) {
	defer errs.Catch(e.Store.Fail, &err)
	if !found.Found() {
		e.Usage.Misses.add()
		return got, errs.ErrNotFound
	}
	got = Entry[V]{Version: found.Version, ExpiresAt: e.Store.ExpiresAt(found.Deadline)}
	decoded, err := e.decodeFound(s, found)
	if err != nil {
		e.Usage.Misses.add()
		return got, unreadable[V](err)
	}
	if own, _ := found.Own(); own != nil {
		s.Table.MarkRead(own)
	}
	if e.Idle != 0 && e.Store.Node.Passed(found.Deadline-e.lead) {
		e.use(s, found.Key, found.Deadline)
	}
	e.Usage.Hits.add()
	got.Value = decoded
	return got, nil
}

// decodeFound decodes a value. Callers share the values of this node's copy of a shard. Without a
// shard, the value belongs to the caller.
func (e *Map[K, V]) decodeFound(s *Shard, found *group.Entry) (V, error) {
	if own, v := found.Own(); own != nil && s != nil {
		return e.decode(s.Table, own, v)
	}
	return e.Codec.Decode(found.Bytes)
}

// items returns a loop over the entries that walk visits, without the entries that K or V cannot
// hold. For shared, see decodeFound. A panic of imdgo stops the node, and ends the loop with an
// error. A panic of the loop's body belongs to the user.
func (e *Map[K, V]) items(what string, shared *Shard,
	walk func(visit func(group.Entry) bool) error) iter.Seq2[Item[K, V], error] {
	return func(yield func(Item[K, V], error) bool) {
		inBody := false // stays true after a break
		err := func() (err error) {
			defer func() {
				if !inBody && e.Store.stopIf(recover()) {
					err = e.Store.Err()
				}
			}()
			return walk(func(found group.Entry) bool {
				key, err := value.DecodeKey[K](found.Key)
				if err != nil {
					return true // for example, K is int32, and the key needs an int64
				}
				decoded, err := e.decodeFound(shared, &found)
				if err != nil {
					e.WarnUnreadable(err)
					return true
				}
				inBody = true
				inBody = !yield(Item[K, V]{key, decoded}, nil)
				return !inBody
			})
		}()
		if err != nil && !inBody {
			yield(Item[K, V]{}, errs.Wrap(what, e.Name, err))
		}
	}
}

// Lookup returns the entry under a key: from this node's copy if the copy is recent enough, else from
// another node. It counts no hit and no miss.
func (s *Shard) Lookup(ctx context.Context, key string, how ReadOptions) (found group.Entry, err error) {
	defer errs.Catch(s.Store.Fail, &err)
	if s.Part != nil {
		return s.lookInPartition(ctx, key, how)
	}
	if found, err = s.Store.Node.Reads.Read(ctx, s.Table, s.Target.Type, key, how); err != nil || found.Found() {
		return found, err
	}
	if err := s.Store.Err(); err != nil { // a node that closes drops its entries
		return found, err
	}
	return found, s.checkType()
}

func (s *Shard) lookInPartition(ctx context.Context, key string, how ReadOptions) (found group.Entry, err error) {
	if of := how.After.Cluster; of != 0 && of != s.Store.Node.Cluster() { // its indexes say nothing here
		sameCluster := ReadOptions{After: node.Position{Cluster: of}}
		if _, err := s.Store.Node.Reads.Await(ctx, sameCluster); err != nil {
			return found, err
		}
	}
	l, index := Lookup(s.Target, how), how.After.Partition(s.number)
	if !l.Linearizable {
		if found, err = s.Part.Read(ctx, s.Table, l, key, index); err != partition.ErrNoCopy {
			return found, err
		}
	}
	return s.Part.Fetch(ctx, l, key, index)
}

// checkType returns ErrMapMismatch if the map exists with another type.
func (s *Shard) checkType() error {
	if kind, ok := s.Table.Kind(); ok && kind != s.Target.Type {
		return mismatch(kind, s.Target.Type)
	}
	return nil
}

// Lookup names a map for the nodes that have its entries.
func Lookup(target command.Target, how ReadOptions) group.Lookup {
	return group.Lookup{Type: target.Type, Map: target.Name, Linearizable: how.Linearizable || how.Bounded}
}

// Hit is an entry that a caller has found.
type Hit[K value.Key] struct {
	UserKey K
	Shard   *Shard
	group.Entry
}

// NewHit returns the hit of a key.
func NewHit[K value.Key](key K, s *Shard, e group.Entry) Hit[K] { return Hit[K]{key, s, e} }
