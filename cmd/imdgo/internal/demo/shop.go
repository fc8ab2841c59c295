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
	"sync"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
	"github.com/inelpandzic/imdgo/internal/wait"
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

// shop is a service that keeps its sessions in the cache, and caches everything else from a simulated database. It
// ignores errors, which the console reports.
type shop struct {
	sessions *imdgo.Map[string, session]
	pages    *imdgo.Map[string, string]
	prices   *imdgo.Map[int, float64]
	catalog  *imdgo.PartitionedMap[string, item]
}

func openShop(cache *imdgo.Cache) (*shop, error) {
	sessions, err := imdgo.OpenMap[string, session](cache, "sessions", imdgo.TTL(2*time.Minute), imdgo.SchemaVersion(1))
	if err != nil {
		return nil, err
	}
	pages, err := imdgo.OpenMap[string, string](cache, "pages", imdgo.TTL(10*time.Minute), imdgo.MaxBytes(4<<20))
	if err != nil {
		return nil, err
	}
	prices, err := imdgo.OpenMap[int, float64](cache, "prices", imdgo.TTL(time.Hour), imdgo.MaxEntries(2000), imdgo.LRU)
	if err != nil {
		return nil, err
	}
	catalog, err := imdgo.OpenPartitionedMap[string, item](cache, "catalog", imdgo.TTL(time.Hour))
	if err != nil {
		return nil, err
	}
	return &shop{sessions, pages, prices, catalog}, nil
}

// runWorkload simulates a shop with a fluctuating number of customers until ctx is done.
func runWorkload(ctx context.Context, cache *imdgo.Cache) error {
	s, err := openShop(cache)
	if err != nil {
		return err
	}
	var requests sync.WaitGroup
	defer requests.Wait()
	serve := func(handle func(context.Context)) {
		requests.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			handle(ctx)
		})
	}
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		seconds := float64(time.Now().UnixMilli()) / 1000
		customers := 6 + 2*math.Sin(seconds/40) + math.Sin(seconds/7) + rand.Float64()
		for range int(customers) {
			serve(s.showProduct)
		}
		if rand.Float64() < customers/20 {
			serve(s.logIn)
		}
		if rand.Float64() < 0.1+0.06*math.Sin(seconds/17) {
			serve(s.changePrice)
		}
	}
}

// pickProduct returns the ID of a product. Those with low IDs are popular.
func pickProduct() int { return int(rand.ExpFloat64() * 400) }

func pickSession() string { return fmt.Sprintf("s-%04x", rand.IntN(2000)) }

func pagePath(product int) string { return fmt.Sprint("/product/", product) }

func (s *shop) showProduct(ctx context.Context) {
	id := pickProduct()
	_, _ = s.sessions.GetEntry(ctx, pickSession())
	_, _ = s.prices.GetOrLoad(ctx, id, func(ctx context.Context, _ int) (float64, error) {
		return 9.5 + float64(rand.IntN(90)), simulateQuery(ctx, 4*time.Millisecond)
	})
	_, _ = s.pages.GetOrLoad(ctx, pagePath(id), func(ctx context.Context, _ string) (string, error) {
		return strings.Repeat("<li>Kettle</li>", 150), simulateQuery(ctx, 15*time.Millisecond)
	})
	if rand.IntN(10) > 0 { // few customers open the details
		return
	}
	_, _ = s.catalog.GetOrLoad(ctx, fmt.Sprint("p-", id), func(ctx context.Context, _ string) (item, error) {
		return item{"Kettle", 19.5, rand.IntN(100)}, simulateQuery(ctx, 8*time.Millisecond)
	})
}

func (s *shop) logIn(ctx context.Context) {
	users := []string{"Ada Okafor", "Bob Lindqvist", "Chiara Moretti", "Dev Raman", "Eun-ji Park"}
	cart := map[string]int{"kettle": rand.IntN(3)}
	_ = s.sessions.Set(ctx, pickSession(),
		session{users[rand.IntN(len(users))], []string{"buyer"}, cart, time.Now().UTC()})
}

// changePrice invalidates a price, and then the page that shows it.
func (s *shop) changePrice(ctx context.Context) {
	id := pickProduct()
	_ = s.prices.Invalidate(ctx, id)
	_ = s.pages.Invalidate(ctx, pagePath(id))
}

// simulateQuery takes at least the given duration, and twice as long on average.
func simulateQuery(ctx context.Context, least time.Duration) error {
	wait.Sleep(ctx, time.Duration(float64(least)*(1+rand.ExpFloat64())))
	return ctx.Err()
}
