package system

import (
	"context"
	"errors"
	"time"

	"github.com/inelpandzic/imdgo"
)

var imdgoPartitionedSystem = System{
	Name: "imdgo-partitioned", Title: "imdgo, partitioned map", Ports: 1, Open: openImdgoPartitioned,
	Module: "github.com/inelpandzic/imdgo", SkipReason: neverSkip,
	Partitioned: true, FailoverTimeout: 4 * time.Second, Loads: true,
	Description: "as imdgo, with a partitioned map: 8 partitions with two replicas; " +
		"a Set returns when both replicas store it; a third of the reads go to another node; " +
		"the failover time is that of the longest write",
}

type partitionedNode struct {
	*imdgoNode
	entries *imdgo.PartitionedMap[string, []byte]
}

func openImdgoPartitioned(p NodeConfig) (Node, error) {
	n, err := openImdgo(p)
	if err != nil {
		return nil, err
	}
	base := n.(*imdgoNode)
	entries, err := imdgo.OpenPartitionedMap[string, []byte](base.cache, "partitioned")
	if err != nil {
		return nil, errors.Join(err, n.Close())
	}
	return &partitionedNode{base, entries}, nil
}

// Ready writes an entry, which creates the partitions, and then waits until the node is ready.
func (n *partitionedNode) Ready(ctx context.Context) error {
	if err := n.entries.Set(ctx, "ready", nil); err != nil {
		return err
	}
	return n.cache.WaitReady(ctx)
}

func (n *partitionedNode) Set(ctx context.Context, _ int, key string, value []byte, ttl time.Duration) error {
	return n.entries.Set(ctx, key, value, imdgo.TTL(ttl))
}

func (n *partitionedNode) SetMany(ctx context.Context, _ int, keys []string, value []byte, ttl time.Duration) error {
	values := make(map[string][]byte, len(keys))
	for _, key := range keys {
		values[key] = value
	}
	return n.entries.SetMany(ctx, values, imdgo.TTL(ttl))
}

func (n *partitionedNode) Get(ctx context.Context, _ int, key string) ([]byte, error) {
	value, err := n.entries.Get(ctx, key)
	if errors.Is(err, imdgo.ErrNotFound) {
		return nil, nil
	}
	return value, err
}

func (n *partitionedNode) GetOrLoad(ctx context.Context, key string, value []byte) ([]byte, error) {
	return n.entries.GetOrLoad(ctx, key, func(context.Context, string) ([]byte, error) { return value, nil })
}

func (n *partitionedNode) Invalidate(ctx context.Context, key string) error {
	return n.entries.Invalidate(ctx, key)
}

func (n *partitionedNode) Read(ctx context.Context, _ int, key string) ([]byte, error) {
	e, err := n.entries.GetEntry(ctx, key, imdgo.Linearizable)
	if errors.Is(err, imdgo.ErrNotFound) {
		return nil, nil
	}
	return e.Value, err
}
