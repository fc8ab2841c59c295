package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
)

// ShopCommand is the hidden subcommand of the processes behind "imdgo demo -console". Its arguments are the
// node's name, its console address, and the loopback addresses of all nodes.
const ShopCommand = "demo-shop"

// shopMembers lists the node names shown in the console.
var shopMembers = []string{"cache-1:6701", "cache-2:6701", "cache-3:6701"}

// namedNetwork is an imdgo.Network that gives host names to nodes on one machine.
type namedNetwork []string // the loopback addresses of shopMembers

func (n namedNetwork) resolve(addr string) (string, error) {
	if i := slices.Index(shopMembers, addr); i >= 0 {
		return n[i], nil
	}
	return "", fmt.Errorf("%s is not a demo node", addr)
}

// Listen implements imdgo.Network.
func (n namedNetwork) Listen(addr string) (net.Listener, error) {
	loopback, err := n.resolve(addr)
	if err != nil {
		return nil, err
	}
	return net.Listen("tcp", loopback)
}

// Dial implements imdgo.Network.
func (n namedNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	loopback, err := n.resolve(addr)
	if err != nil {
		return nil, err
	}
	return new(net.Dialer).DialContext(ctx, "tcp", loopback)
}

// ServeShop runs a node under a simulated shop workload until ctx is done or standard input is closed.
func ServeShop(ctx context.Context, args []string) (err error) {
	if len(args) != 2+len(shopMembers) {
		return fmt.Errorf("%s is for the demo only: run imdgo demo -console", ShopCommand)
	}
	cache, err := imdgo.New(imdgo.WithClusterName("shop-demo"), imdgo.WithSecret(os.Getenv(secretEnv)),
		imdgo.WithMembers(shopMembers...), imdgo.WithBindAddr(args[0]), imdgo.WithNetwork(namedNetwork(args[2:])),
		imdgo.WithMemoryBytes(24<<20))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cache.Close()) }()
	ctx, stop := context.WithCancel(ctx)
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // returns when the parent exits
		stop()
	}()
	done := make(chan error, 1)
	go func() {
		err := admin.Serve(ctx, cache, args[1])
		stop() // the node is useless without its console
		done <- err
	}()
	err = runWorkload(ctx, cache)
	stop()
	return errors.Join(err, <-done)
}

type session struct {
	User  string
	Roles []string
	Cart  map[string]int
	Since time.Time
}

type item struct {
	Name  string
	Price float64
	Stock int
}

// runWorkload simulates a shop with a fluctuating number of customers until ctx is done.
func runWorkload(ctx context.Context, cache *imdgo.Cache) error {
	sessions, err := imdgo.OpenMap[string, session](cache, "sessions", imdgo.TTL(2*time.Minute), imdgo.SchemaVersion(1))
	if err != nil {
		return err
	}
	pages, err := imdgo.OpenMap[string, string](cache, "pages", imdgo.TTL(10*time.Minute), imdgo.MaxBytes(4<<20))
	if err != nil {
		return err
	}
	prices, err := imdgo.OpenMap[int, float64](cache, "prices", imdgo.MaxEntries(2000), imdgo.LRU)
	if err != nil {
		return err
	}
	catalog, err := imdgo.OpenPartitionedMap[string, item](cache, "catalog")
	if err != nil {
		return err
	}
	users := []string{"Ada Okafor", "Bob Lindqvist", "Chiara Moretti", "Dev Raman", "Eun-ji Park"}
	page := strings.Repeat("<li>Kettle</li>", 150)
	const step = 20 * time.Millisecond
	tick := time.NewTicker(step)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		seconds := float64(time.Now().UnixMilli()) / 1000
		customers := int(6 * (1.2 + math.Sin(seconds/40) + 0.4*math.Sin(seconds/7) + 0.3*rand.Float64()))
		// Errors are ignored, as they would be with a database behind the cache.
		callCtx, cancel := context.WithTimeout(ctx, time.Second)
		id := rand.IntN(8000)
		_ = sessions.Set(callCtx, fmt.Sprintf("s-%04x", id),
			session{users[id%len(users)], []string{"buyer"}, map[string]int{"kettle": id % 3}, time.Now().UTC()})
		_ = prices.Set(callCtx, 1000+rand.IntN(2500), 9.5+float64(id%90))
		_ = catalog.Set(callCtx, fmt.Sprint("p-", rand.IntN(5000)), item{"Kettle", 19.5, id})
		_, _ = catalog.Get(callCtx, fmt.Sprint("p-", rand.IntN(5500)))
		for range customers {
			sessions.Get(fmt.Sprintf("s-%04x", int(math.Abs(rand.NormFloat64()*2500))))
			prices.Get(1000 + int(math.Abs(rand.NormFloat64()*900)))
			path := fmt.Sprint("/product/", int(math.Abs(rand.NormFloat64()*900)))
			if _, ok := pages.Get(path); !ok {
				_ = pages.Set(callCtx, path, page)
			}
		}
		cancel()
	}
}
