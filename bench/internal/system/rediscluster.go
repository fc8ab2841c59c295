package system

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/inelpandzic/imdgo/bench/internal/process"
)

var redisClusterSystem = System{
	Name: "redis-cluster", Title: "Redis Cluster", Ports: 4, Open: openRedisCluster,
	Module: "github.com/redis/go-redis/v9", SkipReason: redisSkipReason, HasSubprocesses: true,
	Partitioned: true,
	Unsupported: map[Op]string{OpRead: "Redis has no linearizable reads"},
	Description: "three primaries with a replica each, nothing on disk, go-redis over loopback; SET returns when the " +
		"primary has it, and can be lost with the primary; reads go to the primary",
}

// clusterSlots is the number of slots of every Redis Cluster.
const clusterSlots = 16384

// clusterNode runs two Redis servers: a primary, and a replica of the next node's primary.
type clusterNode struct {
	config           NodeConfig
	primary, replica *redisNode
	client           *redis.ClusterClient
}

func openRedisCluster(p NodeConfig) (Node, error) {
	n := &clusterNode{config: p}
	for i, server := range []**redisNode{&n.primary, &n.replica} {
		_, bus, err := splitPort(p.OwnAddrs()[2*i+1])
		if err != nil {
			return nil, err
		}
		one := NodeConfig{Addrs: [][]string{{p.OwnAddrs()[2*i]}}, Dir: p.Dir}
		started, err := startRedis(one, false, "--cluster-enabled", "yes", "--cluster-port", fmt.Sprint(bus),
			"--cluster-config-file", fmt.Sprintf("nodes-%d.conf", i))
		if err != nil {
			return nil, errors.Join(err, n.Close())
		}
		*server = started.(*redisNode)
	}
	addrs := make([]string, len(p.Addrs))
	for i := range p.Addrs {
		addrs[i] = p.Addrs[i][0]
	}
	n.client = redis.NewClusterClient(&redis.ClusterOptions{
		Addrs:           addrs,
		PoolSize:        520,
		Protocol:        2,
		DisableIdentity: true,
	})
	return n, nil
}

// Ready assigns hash slots to this node's primary, joins both servers to the cluster, makes the replica follow
// the next node's primary, and waits until the cluster is complete.
func (n *clusterNode) Ready(ctx context.Context) error {
	size := len(n.config.Addrs)
	own := n.primary.own
	first := n.config.Index * clusterSlots / size
	last := (n.config.Index+1)*clusterSlots/size - 1
	var assigned, follows bool
	return retry(ctx, func(ctx context.Context) (err error) {
		if !assigned {
			if err = own.ClusterAddSlotsRange(ctx, first, last).Err(); err != nil {
				return err
			}
			assigned = true
		}
		next := n.config.Addrs[(n.config.Index+1)%size]
		for _, server := range []*redis.Client{own, n.replica.own} {
			if err := meet(ctx, server, next[0], next[1]); err != nil {
				return err
			}
		}
		if !follows {
			other := redisClient(next[0])
			defer func() { err = errors.Join(err, other.Close()) }()
			id, err := other.Do(ctx, "cluster", "myid").Text()
			if err != nil {
				return err
			}
			if err := n.replica.own.ClusterReplicate(ctx, id).Err(); err != nil {
				return err
			}
			follows = true
		}
		info, err := own.Info(ctx, "replication").Result()
		if err != nil {
			return err
		}
		if !hasLine(info, "connected_slaves:1") {
			return errors.New("replica is not connected yet")
		}
		state, err := own.ClusterInfo(ctx).Result()
		if err == nil && !(hasLine(state, "cluster_state:ok") &&
			hasLine(state, fmt.Sprintf("cluster_known_nodes:%d", 2*size))) {
			err = errors.New("the cluster is not complete yet")
		}
		if err != nil {
			return err
		}
		n.client.ReloadState(ctx)
		return n.client.Set(ctx, "ready", "", 0).Err()
	})
}

// meet introduces server to the server at addr, whose cluster bus listens at bus.
func meet(ctx context.Context, server *redis.Client, addr, bus string) error {
	host, port, err := splitPort(addr)
	if err != nil {
		return err
	}
	_, busPort, err := splitPort(bus)
	if err != nil {
		return err
	}
	return server.Do(ctx, "cluster", "meet", host, port, busPort).Err()
}

// IsLeader reports true for the first node, because every node runs a primary.
func (n *clusterNode) IsLeader(context.Context) (bool, error) { return n.config.Index == 0, nil }

func (n *clusterNode) Set(ctx context.Context, _ int, key string, value []byte, ttl time.Duration) error {
	return n.client.Set(ctx, key, value, ttl).Err()
}

func (n *clusterNode) SetMany(ctx context.Context, _ int, keys []string, value []byte, ttl time.Duration) error {
	_, err := n.client.Pipelined(ctx, func(pipe redis.Pipeliner) error {
		for _, key := range keys {
			pipe.Set(ctx, key, value, ttl)
		}
		return nil
	})
	return err
}

func (n *clusterNode) Get(ctx context.Context, _ int, key string) ([]byte, error) {
	value, err := n.client.Get(ctx, key).Bytes()
	if errors.Is(err, redis.Nil) {
		return nil, nil
	}
	return value, err
}

func (n *clusterNode) Read(context.Context, int, string) ([]byte, error) { return nil, ErrUnsupported }

func (n *clusterNode) ExternalUsage(ctx context.Context) (process.Usage, error) {
	primary, err := n.primary.ExternalUsage(ctx)
	if err != nil {
		return primary, err
	}
	replica, err := n.replica.ExternalUsage(ctx)
	return primary.Add(replica), err
}

func (n *clusterNode) Close() (err error) {
	if n.client != nil {
		err = n.client.Close()
	}
	for _, server := range []*redisNode{n.primary, n.replica} {
		if server != nil {
			err = errors.Join(err, server.Close())
		}
	}
	return err
}
