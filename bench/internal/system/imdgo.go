package system

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/monitor"
)

var imdgoSystem = System{
	Name: "imdgo", Title: "imdgo", Ports: 1, Open: openImdgo, Module: "github.com/inelpandzic/imdgo",
	SkipReason:      neverSkip,
	FailoverTimeout: 4 * time.Second,
	Description:     "in memory; a Set returns when a quorum has stored it and the caller's node has applied it",
}

type imdgoNode struct {
	inProcess
	cache   *imdgo.Cache
	entries *imdgo.Map[string, []byte]
}

func openImdgo(p NodeConfig) (Node, error) { return openImdgoWith(p, imdgo.WithInsecure()) }

func openImdgoWith(p NodeConfig, opts ...imdgo.Option) (Node, error) {
	var members []string
	for _, addrs := range p.Addrs {
		members = append(members, addrs[0])
	}
	errorsOnly := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	cache, err := imdgo.New(append(opts, imdgo.WithMembers(members...), imdgo.WithLogger(errorsOnly),
		imdgo.WithBindAddr(p.OwnAddrs()[0]))...)
	if err != nil {
		return nil, err
	}
	entries, err := imdgo.OpenMap[string, []byte](cache, "bench")
	if err != nil {
		return nil, errors.Join(err, cache.Close())
	}
	return &imdgoNode{cache: cache, entries: entries}, nil
}

func (n *imdgoNode) Ready(ctx context.Context) error { return n.cache.WaitReady(ctx) }

func (n *imdgoNode) IsLeader(context.Context) (bool, error) {
	return n.cache.Stats().Role == monitor.RoleLeader, nil
}

func (n *imdgoNode) Set(ctx context.Context, _ int, key string, value []byte, ttl time.Duration) error {
	if ttl == 0 {
		return n.entries.Set(ctx, key, value)
	}
	return n.entries.Set(ctx, key, value, imdgo.TTL(ttl))
}

func (n *imdgoNode) SetMany(ctx context.Context, _ int, keys []string, value []byte, ttl time.Duration) error {
	values := make(map[string][]byte, len(keys))
	for _, key := range keys {
		values[key] = value
	}
	return n.entries.SetMany(ctx, values, imdgo.TTL(ttl))
}

func (n *imdgoNode) Get(_ context.Context, _ int, key string) ([]byte, error) {
	value, _ := n.entries.Get(key)
	return value, nil
}

func (n *imdgoNode) Close() error { return n.cache.Close() }

var imdgoPartitionedSystem = System{
	Name: "imdgo-partitioned", Title: "imdgo with partitions", Ports: 1, Module: imdgoSystem.Module,
	SkipReason: neverSkip,
	Open: func(p NodeConfig) (Node, error) {
		n, err := imdgoSecretSystem.Open(p)
		if err != nil {
			return nil, err
		}
		return partitionedNode{n.(*imdgoNode)}, nil
	},
	Description: "as imdgo with a secret, beside an unused partitioned map of 100 entries with a TTL",
}

// A partitionedNode shows what the partitions cost the rest of a node.
type partitionedNode struct{ *imdgoNode }

func (n partitionedNode) Ready(ctx context.Context) error {
	if err := n.imdgoNode.Ready(ctx); err != nil {
		return err
	}
	m, err := imdgo.OpenPartitionedMap[int, bool](n.cache, "partitioned", imdgo.TTL(time.Hour))
	if err != nil {
		return err
	}
	entries := make(map[int]bool)
	for key := range 100 {
		entries[key] = true
	}
	return m.SetMany(ctx, entries)
}
