package kv

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"math/bits"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// Partitioned is a map whose entries are spread over the nodes.
type Partitioned[K value.Key, V any] struct{ Map Map[K, V] }

// partitionKeyer is imdgo.PartitionKeyer.
type partitionKeyer interface{ PartitionKey() string }

// Open opens the map with this name.
func (m *Partitioned[K, V]) Open(c *Store, name string, opts MapOptions) error {
	schema, declare, err := NewSchema[K, V](c, name, opts)
	if err != nil {
		return err
	}
	if name == "" {
		return errs.Invalidf("a partitioned map without a name: the empty name belongs to " +
			"the default map")
	}
	_, keyed := any(*new(K)).(partitionKeyer)
	home := NewHome(c, name, schema.Target.Type, keyed, declare)
	if err := home.checkType(); err != nil {
		return err
	}
	if _, err := SplitLimits(declare, partition.Fewest); err != nil {
		return err
	}
	m.Map = Map[K, V]{schema, NewPartitionRouter[K](schema.Target, home, declare)}
	return nil
}

// PartitionRouter are the shards of a partitioned map.
type PartitionRouter[K value.Key] struct {
	target  command.Target
	declare []command.Option
	home    *Shard                   // the empty replicated map that keeps the name and the options
	all     atomic.Pointer[[]*Shard] // nil until the first call
	opening chan struct{}            // has a token while a call opens the partitions

	Inherits  bool // the map goes by the options that it has, see [manage.Map]
	Scattered bool // the keys do not say which partition they are in, because they are encoded [PartitionKeyer]s
}

func NewPartitionRouter[K value.Key](target command.Target, home *Shard, declare []command.Option) *PartitionRouter[K] {
	return &PartitionRouter[K]{target: target, declare: declare, home: home, opening: make(chan struct{}, 1)}
}

// The type of the empty replicated map that keeps the name of a partitioned one has a flag, and
// another one if the keys are [PartitionKeyer]s.
const (
	PartitionedFlag command.MapType = 0x80
	KeyedFlag       command.MapType = 0x08
)

func IsPartitioned(t command.MapType) bool { return t&PartitionedFlag != 0 }

// NewHome returns the replicated map that keeps the name of a partitioned one.
func NewHome(c *Store, name string, t command.MapType, keyed bool, declare []command.Option) *Shard {
	if t |= PartitionedFlag; keyed {
		t |= KeyedFlag
	}
	return NewShard(c, name, c.Node.Table(name), command.Target{Type: t, Name: name}, c.Node, declare)
}

// SplitLimits returns the options of one of several partitions.
func SplitLimits(options []command.Option, partitions int) ([]command.Option, error) {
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
				return nil, errs.Invalidf("%s(%d): the minimum is %d, room for one entry in each of %d partitions",
					map[command.Field]string{command.FieldBytes: "MaxBytes",
						command.FieldEntries: "MaxEntries"}[o.Field], o.Value, least*uint64(partitions), partitions)
			}
			o.Value /= uint64(partitions)
		}
		divided = append(divided, o)
	}
	return divided, nil
}

// Open implements [places]. The first call waits until the partitions exist, and claims the name of
// the map.
func (p *PartitionRouter[K]) Open(ctx context.Context) (all []*Shard, err error) {
	c := p.home.Store
	defer errs.Catch(c.Fail, &err)
	if err := c.Err(); err != nil {
		return nil, err
	}
	if all := p.all.Load(); p.isCurrent(all) {
		return *all, nil
	}
	ctx, cancel := c.Bound(ctx)
	defer cancel()
	select {
	case p.opening <- struct{}{}:
		defer func() { <-p.opening }()
	case <-ctx.Done():
		return nil, errs.WithContext(ctx, errs.ErrTimeout)
	}
	if all := p.all.Load(); p.isCurrent(all) {
		return *all, nil
	}
	parts, err := c.Node.Partitions().Open(ctx)
	if err != nil {
		return nil, err
	}
	options, err := SplitLimits(p.declare, len(parts))
	if err != nil {
		return nil, err
	}
	if err := p.claimName(ctx); err != nil {
		return nil, err
	}
	all = make([]*Shard, len(parts))
	for i, part := range parts {
		all[i] = NewShard(c, p.home.name, part.Table(p.home.name), p.target, part, options)
		all[i].number, all[i].Part = i, part
		all[i].Claims = c.Node.Claims.Client(part.Group, p.home.name, part.AskLeader)
		if p.Inherits {
			all[i].Inherit()
		}
	}
	p.all.Store(&all)
	return all, nil
}

// isCurrent reports whether shards can be used. A new cluster may have other partitions.
func (p *PartitionRouter[K]) isCurrent(all *[]*Shard) bool {
	return all != nil && p.hasName() && len(*all) == len(p.home.Store.Node.Partitions().All())
}

// hasName reports whether the name belongs to this map. After [Cluster.Drop], it does not.
func (p *PartitionRouter[K]) hasName() bool { return p.home.Table.Is(p.home.Target.Type) }

// claimName creates an empty replicated map with the options, so that no program can use the name
// for another kind of map.
func (p *PartitionRouter[K]) claimName(ctx context.Context) error {
	if p.hasName() && p.home.isDeclared() {
		return nil
	}
	p.home.declared.Store(0)
	return p.home.DeclareOptions(ctx)
}

// Locate implements [places]. A key never moves to another partition. If the keys are scattered,
// locate looks for the entry in all partitions.
func (p *PartitionRouter[K]) Locate(ctx context.Context, key K, encoded string, parts int) (int, error) {
	if _, err := EncodeKey(encoded); err != nil { // other nodes would refuse the key
		return 0, err
	}
	if !p.Scattered {
		if k, ok := any(key).(partitionKeyer); ok {
			encoded = k.PartitionKey()
		}
		place, _ := bits.Mul64(xxhash.Sum64String(encoded), uint64(parts))
		return int(place), nil
	}
	questions := make([]partition.Question, parts)
	for i := range questions {
		questions[i] = partition.Question{Partition: i, Key: encoded}
	}
	how := Lookup(p.target, ReadOptions{Linearizable: true})
	values, err := p.home.Store.Node.Partitions().Read(ctx, how, parts, questions)
	if err != nil {
		return 0, err
	}
	i := slices.IndexFunc(values, func(e group.Entry) bool { return e.Found() })
	if i < 0 {
		return 0, fmt.Errorf("%w: the partition of a new key follows from its PartitionKey, which only the Go type has",
			errs.ErrNotFound)
	}
	return i, nil
}

// Get returns the value under key.
func (m *Partitioned[K, V]) Get(ctx context.Context, key K) (V, error) {
	e, err := m.Map.ReadAs(ctx, key, ReadOptions{})
	return e.Value, errs.Wrap("getting", m.Map.Name, err)
}

// TTL returns the remaining time to live of the entry under key.
func (m *Partitioned[K, V]) TTL(ctx context.Context, key K) (left time.Duration, err error) {
	const what = "reading a TTL"
	k := value.EncodeKey(key)
	s, err := m.Map.find(ctx, key, k)
	if err != nil {
		return 0, errs.Wrap(what, m.Map.Name, err)
	}
	defer errs.Catch(m.Map.Store.Fail, &err)
	found, err := s.Part.Fetch(ctx, Lookup(s.Target, ReadOptions{}), k, 0)
	left, ok := m.Map.Store.remaining(&found)
	if err == nil && !ok {
		err = errs.ErrNotFound
	}
	return left, errs.Wrap(what, m.Map.Name, err)
}

// GetMany returns the values under several keys.
func (m *Partitioned[K, V]) GetMany(ctx context.Context, keys ...K) (map[K]V, error) {
	values, _, err := m.GetHits(ctx, keys)
	if err != nil {
		return nil, errs.Wrap("getting many", m.Map.Name, err)
	}
	return values, nil
}

// GetHits returns the values that it has got, also after an error. With RefreshAfter, it also
// returns their entries.
func (m *Partitioned[K, V]) GetHits(ctx context.Context, keys []K) (values map[K]V, hits []Hit[K], err error) {
	values = make(map[K]V, len(keys))
	all, err := m.Map.Router.Open(ctx)
	if err != nil {
		return values, nil, err
	}
	questions := make([]partition.Question, len(keys))
	for i, key := range keys {
		questions[i].Key = value.EncodeKey(key)
		if questions[i].Partition, err = m.Map.Router.Locate(ctx, key, questions[i].Key, len(all)); err != nil {
			return values, nil, err
		}
	}
	how := Lookup(m.Map.Target, ReadOptions{})
	found, failed := m.Map.Store.Node.Partitions().Read(ctx, how, len(all), questions)
	for i := range found {
		s := all[questions[i].Partition]
		if e, err := m.Map.DecodeEntry(s, &found[i]); err == nil {
			if values[keys[i]] = e.Value; m.Map.RefreshAfter != 0 {
				hits = append(hits, Hit[K]{keys[i], s, found[i]})
			}
		} else if errors.Is(err, errs.ErrMapMismatch) {
			m.Map.WarnUnreadable(err)
		} else if err != errs.ErrNotFound {
			return values, hits, err
		}
	}
	return values, hits, failed
}

// Len returns the number of entries.
func (m *Partitioned[K, V]) Len(ctx context.Context) (n int, err error) {
	defer errs.Catch(m.Map.Store.Fail, &err)
	all, err := m.Map.Router.Open(ctx)
	var total atomic.Int64
	results := ForEach(all, func(_ int, s *Shard) error {
		page, err := s.Group.Page(ctx, Lookup(s.Target, ReadOptions{}), group.Selection{})
		total.Add(int64(page.Len))
		return err
	})
	if err := errors.Join(append(results, err)...); err != nil {
		return 0, errs.Wrap("counting", m.Map.Name, err)
	}
	return int(total.Load()), nil
}

// All ranges over the entries, one partition after the other, in no particular order.
func (m *Partitioned[K, V]) All(ctx context.Context) iter.Seq2[Item[K, V], error] {
	return m.Map.items("reading all entries", nil, func(visit func(group.Entry) bool) error {
		all, err := m.Map.Router.Open(ctx)
		for _, s := range all {
			seen := make(map[uint64]bool) // if the copy moves, the pages begin again
			for page := (group.Page{More: true}); page.More; {
				want := group.Selection{From: page.Next, Limit: math.MaxInt32}
				if page, err = s.Group.Page(ctx, Lookup(s.Target, ReadOptions{}), want); err != nil {
					return err
				}
				for _, e := range page.Entries {
					if hash := xxhash.Sum64String(e.Key); !seen[hash] && !s.Store.Node.Passed(e.Deadline) {
						if seen[hash] = true; !visit(e) {
							return nil
						}
					}
				}
			}
		}
		return err
	})
}
