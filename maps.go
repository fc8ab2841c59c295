package imdgo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/monitor"
)

// Maps returns all maps, sorted by their names. It does not talk to other nodes. The figures of
// other nodes are at most 2 s old. A map exists from its first write on.
func (c *Cluster) Maps() []monitor.Map {
	defer panics.Catch(c.cache.fail)
	view := c.cache.node.Members()
	var all []monitor.Map
	for _, m := range c.cache.node.Maps() {
		if command.IsInternal(m.Name) {
			continue // it belongs to imdgo itself
		}
		keys, values := (m.Type &^ (partitionedFlag | keyedFlag)).Split()
		sum := view.Maps[m.Name]
		info := monitor.Map{
			Name:        m.Name,
			Keys:        value.KeyKind(keys).String(),
			Values:      value.Encoding(values).String(),
			Partitioned: isPartitioned(m.Type),
			Entries:     m.Entries,
			Bytes:       m.Bytes,
			TTL:         time.Duration(m.TTL),
			MaxEntries:  int(min(m.MaxEntries, math.MaxInt)), // a 64-bit node may have set it
			MaxBytes:    m.MaxBytes,
			Policy:      EvictionPolicy(m.Policy).String(),
			Evictions:   m.Evicted,
			Expirations: m.Expired,
		}
		if info.Partitioned {
			info.Entries, info.Bytes, info.Evictions, info.Expirations = sum.Entries, sum.Bytes, sum.Evicted,
				sum.Expired
		}
		info.Hits, info.Misses, info.MaxIdle = sum.Hits, sum.Misses, sum.MaxIdle
		if own := c.cache.usages.find(m.Name); own != nil { // the view may be older
			info.Hits, info.Misses = max(sum.Hits, own.hits.total()), max(sum.Misses, own.misses.total())
			if t := own.times.Load(); t != nil {
				info.MaxIdle, info.RefreshAfter = t.idle, t.refreshAfter
			}
		}
		if info.TTL == info.MaxIdle {
			info.TTL = 0 // MaxIdle is replicated as the default TTL
		}
		all = append(all, info)
	}
	slices.SortFunc(all, func(a, b monitor.Map) int { return cmp.Compare(a.Name, b.Name) })
	return all
}

// Configure changes the options of a map on all nodes: [TTL], [MaxEntries], [MaxBytes] or
// [EvictionPolicy]. The other options stay. These changes are overwritten if a process later opens
// the map with different options and writes to it. To remove a limit, pass MaxEntries(math.MaxInt)
// or MaxBytes(math.MaxInt64).
//
// If there is no such map, the error is ErrNotFound. If an option is a [Consistency], a
// [MaxStaleness], a [MaxIdle] or a [RefreshAfter], the error is ErrInvalid: pass these options to
// [OpenMap].
func (c *Cluster) Configure(ctx context.Context, name string, opts ...MapOption) (err error) {
	defer forward.Catch(c.cache.fail, &err)
	const what = "changing the options"
	s, err := newMapSettings(opts)
	if err != nil {
		return wrap(what, name, err)
	}
	if s.read != (readSettings{}) || s.idle != 0 || s.refreshAfter != 0 {
		return wrap(what, name, invalid("a consistency, MaxIdle and RefreshAfter belong to a Map of one process: "+
			"pass them to OpenMap"))
	}
	return wrap(what, name, c.configure(ctx, name, s.declare))
}

func (c *Cluster) configure(ctx context.Context, name string, options []command.Option) error {
	table := c.cache.node.Find(name)
	if table == nil || command.IsInternal(name) {
		return fmt.Errorf("%w: there is no such map", ErrNotFound)
	}
	known, ok := table.Kind()
	if !ok {
		return fmt.Errorf("%w: the map appears with its first write", ErrNotFound)
	}
	home := newShard(c.cache, name, table, command.Target{Type: known, Name: name}, c.cache.node, options)
	if !isPartitioned(known) {
		return home.declareOptions(ctx)
	}
	parts, err := c.cache.node.Partitions().Open(ctx)
	if err != nil {
		return err
	}
	divided, err := divide(options, len(parts))
	if err != nil {
		return err
	}
	target := command.Target{Type: known &^ (partitionedFlag | keyedFlag), Name: name}
	errs := each(parts, func(_ int, p *partition.Partition) error {
		return newShard(c.cache, name, p.Table(name), target, p, divided).declareOptions(ctx)
	})
	return errors.Join(append(errs, home.declareOptions(ctx))...)
}

// Drop removes the map with this name and its options from all nodes, and frees its memory.
// Dropping a missing map is not an error. A later write through an open [Map] creates the map
// again, with the options of that Map.
func (c *Cluster) Drop(ctx context.Context, name string) (err error) {
	defer forward.Catch(c.cache.fail, &err)
	if err := checkName(name); err != nil {
		return err
	}
	encode := func(dst []byte, timeout uint64) []byte { return command.AppendDrop(dst, timeout, name) }
	var errs []error
	if c.cache.node.Partitions().All() != nil { // a call may have used the name for a partitioned map a moment ago
		errs = each(c.cache.node.Partitions().All(), func(_ int, p *partition.Partition) error {
			_, err := p.Do(ctx, 0, encode)
			return err
		})
	}
	if errors.Join(errs...) == nil { // else the name stays, and Drop can be called again
		_, err = c.cache.node.Do(ctx, 0, encode)
		errs = append(errs, err)
	}
	return wrap("dropping", name, errors.Join(errs...))
}
