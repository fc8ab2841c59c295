package imdgo

import (
	"context"
	"fmt"
	"math"
	"math/bits"
	"slices"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// PartitionedMap is a named map whose entries are spread over the nodes. Each entry has two copies,
// unless [WithReplicationFactor] says otherwise. So the capacity grows with the number of nodes, and a call
// can take a round trip to another node. It is safe for concurrent use.
//
// Options, errors, and the types of keys and values are those of [Map]. A Map and a PartitionedMap
// cannot share a name. If a replicated map already uses the name, calls return ErrMapMismatch.
// GetOrLoad is the exception: it returns the loaded value without storing it.
//
// A node always sees its own writes, and never reads an older value after it has read a newer one.
// Another node may miss a write for some milliseconds, see [PartitionedMap.Get]. If all copies of a
// partition are lost at once, its entries are absent, as after an eviction, see
// [Cluster.Partitions].
type PartitionedMap[K Key, V any] struct{ entries entries[K, V] }

// PartitionKeyer is an optional interface for key types. Implement it to keep related keys
// together. All keys of a map with the same PartitionKey are in one partition, so a SetMany of them
// is all or none. Keep each group small, because all of it must fit on one node.
type PartitionKeyer interface{ PartitionKey() string }

// OpenPartitionedMap returns the partitioned map with this name. The name has 1 to 255 bytes.
// OpenPartitionedMap checks its arguments, and sends nothing to other nodes. The first call of a
// method waits until the partitions exist, and applies the options.
//
// [MaxEntries] and [MaxBytes] are divided among the partitions, see [WithPartitionCount]. If a limit is
// too small for one entry in each partition, OpenPartitionedMap or the first call returns ErrInvalid.
func OpenPartitionedMap[K Key, V any](c *Cache, name string, opts ...MapOption) (*PartitionedMap[K, V], error) {
	schema, declare, err := newSchema[K, V](c, name, opts)
	if err != nil {
		return nil, wrap("opening", name, err)
	}
	if name == "" {
		return nil, wrap("opening", name, invalid("a partitioned map without a name: the empty name belongs to "+
			"the default map"))
	}
	_, keyed := any(*new(K)).(PartitionKeyer)
	home := newHome(c, name, schema.target.Type, keyed, declare)
	if err := home.checkType(); err != nil {
		return nil, wrap("opening", name, err)
	}
	if _, err := divide(declare, partition.Fewest); err != nil {
		return nil, wrap("opening", name, err)
	}
	return &PartitionedMap[K, V]{entries[K, V]{schema, newPartitions[K](schema.target, home, declare)}}, nil
}

// partitions are the shards of a partitioned map.
type partitions[K Key] struct {
	target  command.Target
	declare []command.Option
	home    *shard                   // the empty replicated map that keeps the name and the options
	all     atomic.Pointer[[]*shard] // nil until the first call
	opening chan struct{}            // has a token while a call opens the partitions

	inherits  bool // the map goes by the options that it has, see [manage.Map]
	scattered bool // the keys do not say which partition they are in, because they are encoded [PartitionKeyer]s
}

func newPartitions[K Key](target command.Target, home *shard, declare []command.Option) *partitions[K] {
	return &partitions[K]{target: target, declare: declare, home: home, opening: make(chan struct{}, 1)}
}

// The type of the empty replicated map that keeps the name of a partitioned one has a flag, and
// another one if the keys are [PartitionKeyer]s.
const (
	partitionedFlag command.MapType = 0x80
	keyedFlag       command.MapType = 0x08
)

func isPartitioned(t command.MapType) bool { return t&partitionedFlag != 0 }

// newHome returns the replicated map that keeps the name of a partitioned one.
func newHome(c *Cache, name string, t command.MapType, keyed bool, declare []command.Option) *shard {
	if t |= partitionedFlag; keyed {
		t |= keyedFlag
	}
	return newShard(c, name, c.node.Table(name), command.Target{Type: t, Name: name}, c.node, declare)
}

// divide returns the options of one of several partitions.
func divide(options []command.Option, partitions int) ([]command.Option, error) {
	var divided []command.Option
	for _, o := range options {
		least := uint64(1)
		switch o.Field {
		case command.FieldBytes:
			least = uint64(fsm.Cost(0, 0))
			fallthrough
		case command.FieldEntries:
			if o.Value == math.MaxInt64 { // no limit
				break
			}
			if o.Value/uint64(partitions) < least {
				return nil, invalid("%s(%d): the minimum is %d, room for one entry in each of %d partitions",
					map[command.Field]string{command.FieldBytes: "MaxBytes",
						command.FieldEntries: "MaxEntries"}[o.Field], o.Value, least*uint64(partitions), partitions)
			}
			o.Value /= uint64(partitions)
		}
		divided = append(divided, o)
	}
	return divided, nil
}

// open implements [places]. The first call waits until the partitions exist, and claims the name of
// the map.
func (p *partitions[K]) open(ctx context.Context) (all []*shard, err error) {
	c := p.home.cache
	defer forward.Catch(c.fail, &err)
	if err := c.open(); err != nil {
		return nil, err
	}
	if all := p.all.Load(); p.isCurrent(all) {
		return *all, nil
	}
	ctx, cancel := c.bound(ctx)
	defer cancel()
	select {
	case p.opening <- struct{}{}:
		defer func() { <-p.opening }()
	case <-ctx.Done():
		return nil, withContextErr(ctx, ErrTimeout)
	}
	if all := p.all.Load(); p.isCurrent(all) {
		return *all, nil
	}
	parts, err := c.node.Partitions().Open(ctx)
	if err != nil {
		return nil, err
	}
	options, err := divide(p.declare, len(parts))
	if err != nil {
		return nil, err
	}
	if err := p.claimName(ctx); err != nil {
		return nil, err
	}
	all = make([]*shard, len(parts))
	for i, part := range parts {
		all[i] = newShard(c, p.home.name, part.Table(p.home.name), p.target, part, options)
		all[i].number, all[i].part = i, part
		all[i].claims = c.node.Claims.Client(part.Group, p.home.name, part.AskLeader)
		if p.inherits {
			all[i].inherit()
		}
	}
	p.all.Store(&all)
	return all, nil
}

// isCurrent reports whether shards can be used. A new cluster may have other partitions.
func (p *partitions[K]) isCurrent(all *[]*shard) bool {
	return all != nil && p.hasName() && len(*all) == len(p.home.cache.node.Partitions().All())
}

// hasName reports whether the name belongs to this map. After [Cluster.Drop], it does not.
func (p *partitions[K]) hasName() bool { return p.home.table.Is(p.home.target.Type) }

// claimName creates an empty replicated map with the options, so that no program can use the name
// for another kind of map.
func (p *partitions[K]) claimName(ctx context.Context) error {
	if p.hasName() && p.home.isDeclared() {
		return nil
	}
	p.home.declared.Store(0)
	return p.home.declareOptions(ctx)
}

// locate implements [places]. A key never moves to another partition. If the keys are scattered,
// locate looks for the entry in all partitions.
func (p *partitions[K]) locate(ctx context.Context, key K, encoded string, parts int) (int, error) {
	if _, err := encodeKey(encoded); err != nil { // other nodes would refuse the key
		return 0, err
	}
	if !p.scattered {
		if k, ok := any(key).(PartitionKeyer); ok {
			encoded = k.PartitionKey()
		}
		place, _ := bits.Mul64(xxhash.Sum64String(encoded), uint64(parts))
		return int(place), nil
	}
	questions := make([]partition.Question, parts)
	for i := range questions {
		questions[i] = partition.Question{Partition: i, Key: encoded}
	}
	how := lookup(p.target, readSettings{Linearizable: true})
	values, err := p.home.cache.node.Partitions().Read(ctx, how, parts, questions)
	if err != nil {
		return 0, err
	}
	i := slices.IndexFunc(values, func(e group.Entry) bool { return e.Found() })
	if i < 0 {
		return 0, fmt.Errorf("%w: the partition of a new key follows from its PartitionKey, which only the Go type has",
			ErrNotFound)
	}
	return i, nil
}
