// Node is one member of a mixed-release cluster. Its parent calls it with net/rpc over standard input and
// output. The tests also build it against earlier releases, so it uses only what the first release has.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/manage"
	"github.com/inelpandzic/imdgo/internal/subprocess"
)

func main() {
	cache, err := imdgo.New(options()...)
	if err != nil {
		log.Fatal(err)
	}
	n := &Node{cache: cache}
	var errs [3]error
	n.replicated, errs[0] = imdgo.OpenMap[string, string](cache, "replicated")
	n.full, errs[1] = imdgo.OpenMap[string, string](cache, "full", imdgo.MaxBytes(16<<10))
	n.partitioned, errs[2] = imdgo.OpenPartitionedMap[string, string](cache, "partitioned")
	if err := errors.Join(errs[:]...); err != nil {
		log.Fatal(err)
	}
	if err := subprocess.Serve(context.Background(), n); err != nil {
		log.Fatal(err)
	}
}

// options returns the options that the flags select.
func options() []imdgo.Option {
	addr := flag.String("addr", "", "the address to listen on, if it is not the default")
	members := flag.String("members", "", "the addresses of all nodes, separated by commas")
	dir := flag.String("dir", "", "the data directory, if any")
	isOriginal := flag.Bool("original", false, "pass the members in a Config, as programs for v0.1 do")
	security := flag.String("security", "insecure", "insecure, secret (from IMDGO_SECRET), or none for no option")
	flag.Parse()

	opts := []imdgo.Option{imdgo.WithMemoryBytes(64 << 20), imdgo.WithDataDir(*dir),
		imdgo.WithTimeout(10 * time.Second), imdgo.WithLogger(slog.New(slog.NewTextHandler(os.Stderr, nil)))}
	if *addr != "" {
		opts = append(opts, imdgo.WithBindAddr(*addr))
	}
	if *isOriginal {
		opts = append(opts, &imdgo.Config{Members: strings.Split(*members, ",")})
	} else {
		opts = append(opts, imdgo.WithMembers(*members))
	}
	switch *security {
	case "insecure":
		opts = append(opts, imdgo.WithInsecure())
	case "secret":
		opts = append(opts, imdgo.WithSecret(os.Getenv("IMDGO_SECRET")))
	}
	return opts
}

// Node is the RPC service that the parent calls.
type Node struct {
	cache       *imdgo.Cache
	replicated  *imdgo.Map[string, string]
	full        *imdgo.Map[string, string] // always evicts, so its contents depend on the cost of entries
	partitioned *imdgo.PartitionedMap[string, string]
}

// Ready waits until the node is ready.
func (n *Node) Ready(limit time.Duration, _ *bool) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	return n.cache.WaitReady(ctx)
}

// Set writes a key as its own value into the replicated and the partitioned map.
func (n *Node) Set(key string, _ *bool) error {
	ctx := context.Background()
	return errors.Join(n.replicated.Set(ctx, key, key), n.partitioned.Set(ctx, key, key),
		n.full.Set(ctx, key, strings.Repeat(key, len(key)*int(key[len(key)-1]%16)), imdgo.TTL(3*time.Second)))
}

// Has returns an error unless both maps contain all keys. It reads the partitioned map in three ways.
func (n *Node) Has(keys []string, _ *bool) error {
	ctx := context.Background()
	got, err := n.partitioned.GetMany(ctx, keys...)
	if err != nil {
		return err
	}
	length, err := n.partitioned.Len(ctx)
	if err != nil || length < len(keys) {
		return fmt.Errorf("got length %d, %v; want at least %d", length, err, len(keys))
	}
	walked := map[string]string{}
	for item, err := range n.partitioned.All(ctx) {
		if err != nil {
			return err
		}
		walked[item.Key] = item.Value
	}
	for _, key := range keys {
		if v, _ := n.replicated.Get(key); v != key || got[key] != key || walked[key] != key {
			return fmt.Errorf("%s is %q in the replicated map, %q in GetMany, and %q in All", key, v, got[key],
				walked[key])
		}
	}
	return nil
}

// Verify compares the hashes of all replicas, and returns the number of replicas.
func (n *Node) Verify(_ bool, count *int) error {
	ctx, cancel := context.WithTimeout(context.Background(), 2500*time.Millisecond)
	defer cancel()
	replicas, err := n.cache.Cluster().Verify(ctx)
	*count = len(replicas)
	return err
}

// Trial calls a function that exists only in builds with the tag nextversion.
func (n *Node) Trial(_ bool, _ *bool) error {
	if m, ok := any(manage.Of(n.cache)).(interface{ Trial(context.Context) error }); ok {
		return m.Trial(context.Background())
	}
	return errors.ErrUnsupported
}

// Lead makes this node the leader.
func (n *Node) Lead(_ bool, _ *bool) error {
	return n.cache.Cluster().TransferLeadership(context.Background(), n.cache.Stats().NodeID)
}

// Close closes the cache.
func (n *Node) Close(_ bool, _ *bool) error { return n.cache.Close() }
