package main

import (
	"context"
	"iter"

	"github.com/inelpandzic/imdgo"
)

// A rowMap is a partitioned or a replicated map.
type rowMap interface {
	All(context.Context) iter.Seq2[imdgo.Item[string, row], error]
	Get(context.Context, string) (row, error)
	GetEntry(context.Context, string, ...imdgo.ReadOption) (imdgo.Entry[row], error)
	GetOrLoad(context.Context, string, func(context.Context, string) (row, error), ...imdgo.WriteOption) (row, error)
	Len(context.Context) (int, error)
	Set(context.Context, string, row, ...imdgo.WriteOption) error
	SetMany(context.Context, map[string]row, ...imdgo.WriteOption) error
}

func openMap(c *imdgo.Cache, name string, partitioned bool, opts ...imdgo.MapOption) (rowMap, error) {
	if partitioned {
		return imdgo.OpenPartitionedMap[string, row](c, name, opts...)
	}
	m, err := imdgo.OpenMap[string, row](c, name, opts...)
	return replicated{m}, err
}

// replicated gives a Map the signatures of a PartitionedMap.
type replicated struct{ *imdgo.Map[string, row] }

func (m replicated) All(ctx context.Context) iter.Seq2[imdgo.Item[string, row], error] {
	return m.Snapshot(ctx, imdgo.Eventual)
}

func (m replicated) Get(_ context.Context, key string) (row, error) {
	r, found := m.Map.Get(key)
	if !found {
		return row{}, imdgo.ErrNotFound
	}
	return r, nil
}

func (m replicated) Len(context.Context) (int, error) { return m.Map.Len(), nil }
