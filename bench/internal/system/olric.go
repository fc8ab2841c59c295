package system

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/olric-data/olric"
	"github.com/olric-data/olric/config"
)

var olricSystem = System{
	Name: "olric", Title: "Olric", Ports: 2, Open: openOlric, Module: "github.com/olric-data/olric",
	SkipReason:  neverSkip,
	Partitioned: true,
	Unsupported: map[Op]string{
		OpRead:    "Olric has no linearizable reads",
		OpSetMany: "Olric's embedded client writes one entry per call",
	},
	Description: "embedded, 271 partitions with two replicas, synchronous replication, " +
		"its embedded client; a Put returns when both replicas store it",
}

type olricNode struct {
	inProcess
	db          *olric.Olric
	entries     olric.DMap
	stopped     chan error // receives the result of db.Start
	isLeader    bool
	clusterSize int
}

func openOlric(p NodeConfig) (Node, error) {
	c := config.New("local")
	var err error
	c.BindAddr, c.BindPort, err = splitPort(p.OwnAddrs()[0])
	if err != nil {
		return nil, err
	}
	m := c.MemberlistConfig
	m.BindAddr, m.BindPort, err = splitPort(p.OwnAddrs()[1])
	if err != nil {
		return nil, err
	}
	m.AdvertiseAddr = m.BindAddr
	m.AdvertisePort = m.BindPort
	for _, addrs := range p.Addrs {
		if addrs[1] != p.OwnAddrs()[1] {
			c.Peers = append(c.Peers, addrs[1])
		}
	}
	c.ReplicaCount = 2
	c.ReplicationMode = config.SyncReplicationMode
	c.LogLevel = config.LogLevelError
	c.LogOutput = io.Discard
	started := make(chan struct{})
	c.Started = func() { close(started) }
	db, err := olric.New(c)
	if err != nil {
		return nil, err
	}
	n := &olricNode{db: db, stopped: make(chan error, 1), isLeader: p.Index == 0, clusterSize: len(p.Addrs)}
	go func() { n.stopped <- db.Start() }()
	select {
	case <-started:
	case err := <-n.stopped:
		return nil, fmt.Errorf("starting Olric: %w", err)
	case <-time.After(20 * time.Second):
		return nil, errors.New("starting Olric: timed out after 20 s")
	}
	n.entries, err = db.NewEmbeddedClient().NewDMap("bench")
	return n, err
}

// Ready waits until all nodes have joined the cluster and a write succeeds.
func (n *olricNode) Ready(ctx context.Context) error {
	client := n.db.NewEmbeddedClient()
	return retry(ctx, func(ctx context.Context) error {
		members, err := client.Members(ctx)
		if err == nil && len(members) < n.clusterSize {
			err = fmt.Errorf("%d members", len(members))
		}
		if err != nil {
			return err
		}
		return n.entries.Put(ctx, "ready", "")
	})
}

// IsLeader reports true for the first node, because Olric has no leader for writes.
func (n *olricNode) IsLeader(context.Context) (bool, error) { return n.isLeader, nil }

func (n *olricNode) Set(ctx context.Context, _ int, key string, value []byte, ttl time.Duration) error {
	if ttl == 0 {
		return n.entries.Put(ctx, key, value)
	}
	return n.entries.Put(ctx, key, value, olric.PX(ttl))
}

func (n *olricNode) SetMany(ctx context.Context, caller int, keys []string, value []byte, ttl time.Duration) error {
	for _, key := range keys {
		if err := n.Set(ctx, caller, key, value, ttl); err != nil {
			return err
		}
	}
	return nil
}

func (n *olricNode) Get(ctx context.Context, _ int, key string) ([]byte, error) {
	r, err := n.entries.Get(ctx, key)
	if errors.Is(err, olric.ErrKeyNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return r.Byte()
}

func (n *olricNode) Read(context.Context, int, string) ([]byte, error) { return nil, ErrUnsupported }

func (n *olricNode) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return n.db.Shutdown(ctx)
}
