package system

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/inelpandzic/imdgo/bench/internal/process"
	"github.com/inelpandzic/imdgo/internal/subprocess"
)

const redisServer = "redis-server"

var redisSystem = System{
	Name: "redis", Title: "Redis", Ports: 1, Open: openRedis(false), Module: "github.com/redis/go-redis/v9",
	SkipReason: redisSkipReason, HasSubprocesses: true,
	Description: "a primary and two replicas, nothing on disk, go-redis over loopback, a connection per caller; SET " +
		"returns when the primary has it; all writes go to the primary, local reads to the " +
		"caller's own server; a batch is one pipeline",
}

var redisWaitSystem = System{
	Name: "redis-wait", Title: "Redis WAIT 1", Ports: 1, Open: openRedis(true), Module: "github.com/redis/go-redis/v9",
	SkipReason: redisSkipReason, HasSubprocesses: true,
	Description: "as redis, with SET and WAIT 1 in one round trip: it returns when one replica has it, too",
}

var redisPipelinedSystem = System{
	Name: "redis-pipelined", Title: "Redis, pipelined", Ports: 1, Open: openRedisPipelined,
	Module: "github.com/redis/go-redis/v9", SkipReason: redisSkipReason, HasSubprocesses: true,
	Description: "as redis, with the automatic pipelining of go-redis; it waits for no replica, " +
		"because go-redis does not pipeline WAIT",
}

func openRedisPipelined(p NodeConfig) (Node, error) {
	started, err := startRedis(p, false)
	if err != nil {
		return nil, err
	}
	n := started.(*redisNode)
	n.reads, err = n.own.AutoPipeline()
	if err == nil { // Close of a client also closes its pipeline
		n.writes, err = n.primary.AutoPipeline()
	}
	if err != nil {
		return nil, errors.Join(err, n.Close())
	}
	return n, nil
}

func redisSkipReason() string {
	if _, err := exec.LookPath(redisServer); err != nil {
		return redisServer + " is not installed"
	}
	return ""
}

// redisNode is a redis-server subprocess, with clients for it and for the primary.
type redisNode struct {
	cmd            *exec.Cmd
	output         bytes.Buffer // read only after the server has exited
	exited         chan struct{}
	own            *redis.Client       // client of this node's server
	primary        *redis.Client       // client of the primary's server
	reads, writes  redis.StringCmdable // own and primary, respectively, or their automatic pipelines
	waitForReplica bool                // follow each write with WAIT 1
	isLeader       bool
	clusterSize    int
}

func openRedis(wait bool) func(NodeConfig) (Node, error) {
	return func(p NodeConfig) (Node, error) { return startRedis(p, wait) }
}

// StartRedisServer starts a server without replicas, and returns it with its address once it is ready.
func StartRedisServer(ctx context.Context) (server Node, addr string, err error) {
	addrs, err := subprocess.FreeAddrs(1)
	if err != nil {
		return nil, "", err
	}
	server, err = StartRedisServerAt(ctx, addrs[0])
	return server, addrs[0], err
}

// StartRedisServerAt is like [StartRedisServer], for a server that listens on addr.
func StartRedisServerAt(ctx context.Context, addr string) (Node, error) {
	server, err := startRedis(NodeConfig{Addrs: [][]string{{addr}}, Dir: os.TempDir()}, false)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if err := server.Ready(ctx); err != nil {
		return nil, errors.Join(err, server.Close())
	}
	return server, nil
}

func startRedis(p NodeConfig, wait bool) (Node, error) {
	host, port, err := splitPort(p.OwnAddrs()[0])
	if err != nil {
		return nil, err
	}
	args := []string{"--bind", host, "--port", strconv.Itoa(port), "--dir", p.Dir, "--save", "", "--appendonly", "no",
		"--daemonize", "no", "--repl-diskless-sync-delay", "0", "--loglevel", "warning",
		"--protected-mode", "no"} // host is a loopback address, or one in a namespace of the benchmark
	if p.Index != 0 {
		args = append(args, "--replicaof", strings.Replace(p.Addrs[0][0], ":", " ", 1))
	}
	n := &redisNode{
		cmd:            exec.Command(redisServer, args...),
		exited:         make(chan struct{}),
		waitForReplica: wait,
		isLeader:       p.Index == 0,
		clusterSize:    len(p.Addrs),
	}
	n.cmd.Stdout = &n.output
	n.cmd.Stderr = &n.output
	subprocess.KillOnParentExit(n.cmd)
	if err := n.cmd.Start(); err != nil {
		return nil, fmt.Errorf("starting %s: %w", redisServer, err)
	}
	go func() {
		_ = n.cmd.Wait() // the exit status does not matter
		close(n.exited)
	}()
	n.own = redisClient(p.OwnAddrs()[0])
	n.primary = redisClient(p.Addrs[0][0])
	n.reads = n.own
	n.writes = n.primary
	return n, nil
}

func redisClient(addr string) *redis.Client {
	return redis.NewClient(&redis.Options{
		Addr:            addr,
		PoolSize:        520,
		MinIdleConns:    1,
		Protocol:        2,
		DisableIdentity: true,
	})
}

// Ready waits until all replicas are replicating.
func (n *redisNode) Ready(ctx context.Context) error {
	return retry(ctx, func(ctx context.Context) error {
		select {
		case <-n.exited:
			return fmt.Errorf("%s exited: %s", redisServer, n.output.String())
		default:
		}
		if err := n.own.Ping(ctx).Err(); err != nil {
			return err
		}
		// A replica that has just connected may receive no writes for another second. To confirm that it is
		// receiving them, write and then WAIT on the same connection.
		conn := n.primary.Conn()
		defer conn.Close()
		for range 2 {
			if err := conn.Set(ctx, "ready", "", 0).Err(); err != nil {
				return err
			}
			if replicas, err := conn.Wait(ctx, n.clusterSize-1, time.Second).Result(); err != nil {
				return err
			} else if replicas < int64(n.clusterSize-1) {
				return fmt.Errorf("only %d replicas are in sync", replicas)
			}
		}
		return nil
	})
}

func (n *redisNode) IsLeader(context.Context) (bool, error) { return n.isLeader, nil }

func (n *redisNode) Set(ctx context.Context, _ int, key string, value []byte, ttl time.Duration) error {
	if !n.waitForReplica {
		return n.writes.Set(ctx, key, value, ttl).Err()
	}
	return n.pipeline(ctx, []string{key}, value, ttl)
}

// pipeline sends all writes in one round trip, followed by a WAIT if the node is configured for it.
func (n *redisNode) pipeline(ctx context.Context, keys []string, value []byte, ttl time.Duration) error {
	pipe := n.primary.Pipeline()
	for _, key := range keys {
		pipe.Set(ctx, key, value, ttl)
	}
	var waited *redis.IntCmd
	if n.waitForReplica {
		waited = redis.NewIntCmd(ctx, "wait", 1, 2000)
		_ = pipe.Process(ctx, waited) // Exec returns the error
	}
	if _, err := pipe.Exec(ctx); err != nil {
		return err
	}
	if waited != nil && waited.Val() < 1 {
		return errors.New("no replica acknowledged the write within 2 s")
	}
	return nil
}

func (n *redisNode) SetMany(ctx context.Context, _ int, keys []string, value []byte, ttl time.Duration) error {
	return n.pipeline(ctx, keys, value, ttl)
}

func (n *redisNode) Get(ctx context.Context, _ int, key string) ([]byte, error) {
	value, err := n.reads.Get(ctx, key).Bytes()
	if errors.Is(err, redis.Nil) {
		return nil, nil
	}
	return value, err
}

// ExternalUsage returns the usage that the server reports in INFO. Its CPU time comes from getrusage.
func (n *redisNode) ExternalUsage(ctx context.Context) (process.Usage, error) {
	info, err := n.own.Info(ctx, "cpu", "memory").Result()
	if err != nil {
		return process.Usage{}, err
	}
	var u process.Usage
	for line := range strings.Lines(info) {
		name, text, _ := strings.Cut(strings.TrimSpace(line), ":")
		switch value, _ := strconv.ParseFloat(text, 64); name {
		case "used_cpu_sys", "used_cpu_user":
			u.CPU += time.Duration(value * float64(time.Second))
		case "used_memory":
			u.Heap = int64(value)
		case "used_memory_rss":
			u.RSS = int64(value)
		}
	}
	return u, nil
}

func (n *redisNode) Close() error {
	err := errors.Join(n.own.Close(), n.primary.Close())
	_ = n.cmd.Process.Kill() // it may have exited already
	<-n.exited
	return err
}
