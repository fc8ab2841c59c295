package kv

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
	"github.com/inelpandzic/imdgo/internal/kv/registry"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// A router maps keys to shards.
type router interface {
	// open returns the shards. The first call may wait until they exist.
	open(ctx context.Context) ([]*Shard, error)
	// current returns the shards if open would not wait, and otherwise nil.
	current() []*Shard
	// metadataShard returns the map's shard in the metadata group. That of a partitioned map only reserves its name.
	metadataShard() *Shard
	// locate returns the index of the key's shard. It returns ErrNotFound if the shard cannot be derived
	// from the key, and no shard holds an entry for it.
	locate(ctx context.Context, key Key, shards int) (int, error)
}

// singleShard is the router of a replicated map.
type singleShard [1]*Shard

func (s *singleShard) open(context.Context) ([]*Shard, error)        { return s[:], nil }
func (s *singleShard) current() []*Shard                             { return s[:] }
func (s *singleShard) metadataShard() *Shard                         { return s[0] }
func (s *singleShard) locate(context.Context, Key, int) (int, error) { return 0, nil }

// partitionRouter is the router of a partitioned map.
type partitionRouter struct {
	target   command.Target
	declare  []command.Option
	opened   *registry.Map            // nil if the map was opened with [OpenExisting]
	metadata *Shard                   // the empty map in the metadata group that reserves the name
	shards   atomic.Pointer[[]*Shard] // nil until open first succeeds
	opening  wait.Mutex               // held while a call opens the partitions

	// unroutable is set by [OpenExisting] if the keys have a PartitionKey, which cannot be computed without
	// their Go type. Any partition may then hold a given key.
	unroutable bool
}

func newPartitionRouter(eng *Engine, target command.Target, keyed bool, declare []command.Option) *partitionRouter {
	reserved := command.Target{Type: target.Type | command.PartitionedFlag, Name: target.Name, Format: target.Format}
	if keyed {
		reserved.Type |= command.KeyedFlag
	}
	return &partitionRouter{
		target:   target,
		declare:  declare,
		metadata: newReplicatedShard(eng, eng.node.Table(target.Name), reserved, nil),
	}
}

// open waits, on the first call, until the partitions exist and the name is reserved.
func (r *partitionRouter) open(ctx context.Context) (shards []*Shard, err error) {
	eng := r.metadata.Engine
	defer errs.Catch(eng.Fail, &err)
	if err := eng.Err(); err != nil {
		return nil, err
	}
	if shards := r.current(); shards != nil {
		return shards, nil
	}
	ctx, cancel := eng.WithTimeout(ctx)
	defer cancel()
	if err := r.opening.Lock(ctx); err != nil {
		return nil, errs.WithCause(errs.ErrTimeout, err)
	}
	defer r.opening.Unlock()
	if shards := r.current(); shards != nil {
		return shards, nil
	}
	parts, err := eng.node.Partitions().Open(ctx)
	if err != nil {
		return nil, err
	}
	if err := registry.CheckLimits(r.declare, len(parts)); err != nil {
		return nil, err
	}
	if err := r.reserveName(ctx); err != nil {
		return nil, err
	}
	opened := make([]*Shard, len(parts))
	for i, part := range parts {
		opened[i] = r.newShard(part, invalidation.Group{Index: i, Total: len(parts)})
	}
	r.shards.Store(&opened)
	return opened, nil
}

// newShard returns the map's shard in a partition.
func (r *partitionRouter) newShard(part *partition.Partition, at invalidation.Group) *Shard {
	engine := r.metadata.Engine
	name := r.target.Name
	s := newShard(engine, part.Table(name), r.target, r.opened)
	s.Group = part
	s.at = at
	s.Leases = engine.node.Leases.Client(part.Group, name, part.CallLeader)
	s.backend = &partitionBackend{part, s.Table, r.target, s.Leases, engine.watermarks.Of(part)}
	s.preparer = engine.registry.NewPartitionPreparer(r.opened, r.target.Declared, part, registry.PartitionCopy{
		ID:          fsm.MapID{Name: name, Type: r.metadata.Target.Type},
		Reservation: r.metadata.Table,
		Partition:   registryPartition{part},
		Count:       at.Total,
	})
	return s
}

// current also checks that the shards are still valid, because a new cluster may use other partitions.
func (r *partitionRouter) current() []*Shard {
	if shards := r.shards.Load(); shards != nil && r.isNameReserved() && len(*shards) == r.count() {
		return *shards
	}
	return nil
}

// count returns the number of partitions, or 0 if it is not known yet.
func (r *partitionRouter) count() int            { return len(r.metadata.Engine.node.Partitions().All()) }
func (r *partitionRouter) metadataShard() *Shard { return r.metadata }

// isNameReserved reports whether the name is reserved for this map. Dropping the map releases it.
func (r *partitionRouter) isNameReserved() bool { return r.metadata.Table.Is(r.metadata.Target.Type) }

// reserveName prevents other processes from using the name for another kind of map. It also records the
// value encoding, so that tools notice when the application changes it.
func (r *partitionRouter) reserveName(ctx context.Context) error {
	info, _ := r.metadata.Table.Info()
	if f := r.target.Format; r.isNameReserved() && (!f.Versioned() || f.Encoding() == info.Encoding) {
		return nil
	}
	_, err := r.metadata.submit(ctx, 0, func(dst []byte, timeout uint64) []byte {
		return command.AppendDeclare(dst, timeout, r.metadata.Target, nil)
	})
	if err != nil {
		return fmt.Errorf("reserving the map's name: %w", errs.NotSent(err))
	}
	return nil
}

// locate hashes the key, so a key never moves to another partition. If the PartitionKey is unknown, it
// searches all partitions instead.
func (r *partitionRouter) locate(ctx context.Context, key Key, parts int) (int, error) {
	if err := key.Check(); err != nil { // other nodes would reject the key
		return 0, err
	}
	if !r.unroutable {
		return key.ShardIndex(parts), nil
	}
	reads := make([]partition.KeyRead, parts)
	for i := range reads {
		reads[i] = partition.KeyRead{Partition: i, Key: key.Encoded}
	}
	l := lookupOptions(r.target, node.Guarantee{Linearizable: true})
	entries, err := r.metadata.Engine.node.Partitions().Read(ctx, l, parts, reads)
	if err != nil {
		return 0, err
	}
	i := slices.IndexFunc(entries, func(e group.Entry) bool { return e.Found() })
	if i < 0 {
		return 0, fmt.Errorf("%w: cannot determine the partition of a new key: its type's PartitionKey method is "+
			"not available", errs.ErrNotFound)
	}
	return i, nil
}
