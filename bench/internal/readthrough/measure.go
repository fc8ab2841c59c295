package readthrough

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/inelpandzic/imdgo/bench/internal/delay"
	"github.com/inelpandzic/imdgo/bench/internal/process"
	"github.com/inelpandzic/imdgo/bench/internal/system"
	"github.com/inelpandzic/imdgo/internal/subprocess"
)

const (
	// preloadTime is how long the preload may take before its entries start to age. Only the large preloads take
	// longer, and their TTLs are so long that it does not matter.
	preloadTime = 250 * time.Millisecond
	// warmup is the traffic before a measurement, which opens the connections.
	warmup = 400 * time.Millisecond
)

// A Measurement is one round of a workload with one cache.
type Measurement struct {
	Workload Workload
	Cache    string // the name of a [Kind]
	Seed     uint64 // determines the requests
	Duration time.Duration
}

// Measure runs m on new processes. Each instance is a child that runs this program in the same environment, where it
// must serve a [Host]. The database and the clients run in this process.
func Measure(ctx context.Context, m Measurement) (r Result, err error) {
	d := deployment{holdsHeap: true}
	defer func() { err = errors.Join(err, d.stop()) }()
	g, err := d.start(ctx, m, newTraffic(m.Workload, m.Seed))
	if err != nil {
		return Result{}, err
	}
	if _, err := g.run(ctx, warmup); err != nil {
		return Result{}, err
	}
	before, err := d.cpu(ctx)
	if err != nil {
		return Result{}, err
	}
	machine := process.CurrentMachineTimes()
	r, err = g.run(ctx, m.Duration)
	if err != nil {
		return Result{}, err
	}
	r.Busy = process.CurrentMachineTimes().BusySince(machine)
	after, err := d.cpu(ctx)
	r.CPU = after - before
	return r, err
}

// newAddr returns a free address for a server, and the address at which the instances reach it.
func (w Workload) newAddr() (listenAddr, dialAddr string, err error) {
	addrs, err := subprocess.FreeAddrs(1)
	if err != nil {
		return "", "", err
	}
	if w.Delay == 0 {
		return addrs[0], addrs[0], nil
	}
	port := netip.MustParseAddrPort(addrs[0]).Port()
	return netip.AddrPortFrom(delay.Local, port).String(), netip.AddrPortFrom(delay.Remote, port).String(), nil
}

// A deployment holds the database and the processes of a service.
type deployment struct {
	holdsHeap bool // each instance has the live heap of a service
	database  *http.Server
	args      ServeArgs // without the addresses of one instance
	bindAddrs []string  // by instance
	instances []*subprocess.Process
	redis     system.Node // nil unless the cache needs a server
	redisAddr string      // on which it listens
}

// start starts everything, and preloads the caches. It returns a generator that continues the traffic.
func (d *deployment) start(ctx context.Context, m Measurement, t *traffic) (*generator, error) {
	kind, ok := Find(m.Cache)
	if !ok {
		return nil, fmt.Errorf("unknown cache %q", m.Cache)
	}
	preloads := replay(t, kind.shares)
	db := newDatabase(m.Workload.Query, m.Workload.Rows)
	if err := d.startServers(ctx, m.Workload, kind, db); err != nil {
		return nil, fmt.Errorf("starting the servers: %w", err)
	}
	tables, err := d.startInstances(ctx, m.Workload)
	if err != nil {
		return nil, fmt.Errorf("starting the instances: %w", err)
	}
	if err := d.preload(ctx, m, preloads); err != nil {
		return nil, fmt.Errorf("preloading: %w", err)
	}
	return newGenerator(t, db, tables), nil
}

// startServers starts the database and, if the cache needs it, Redis.
func (d *deployment) startServers(ctx context.Context, w Workload, kind Kind, db *database) error {
	listenAddr, dialAddr, err := w.newAddr()
	if err != nil {
		return err
	}
	d.args = ServeArgs{Cache: kind.Name, TTL: w.TTL, DatabaseAddr: dialAddr, HoldsHeap: d.holdsHeap}
	d.database, _, err = serve(db, listenAddr)
	if err != nil || !kind.NeedsRedis {
		return err
	}
	d.redisAddr, d.args.RedisAddr, err = w.newAddr()
	if err != nil {
		return err
	}
	d.redis, err = system.StartRedisServerAt(ctx, d.redisAddr)
	return err
}

// startInstances returns a client of each instance once all are ready.
func (d *deployment) startInstances(ctx context.Context, w Workload) ([]table, error) {
	for range instances {
		listenAddr, dialAddr, err := w.newAddr()
		if err != nil {
			return nil, err
		}
		d.bindAddrs = append(d.bindAddrs, listenAddr)
		d.args.Members = append(d.args.Members, dialAddr)
		p, err := subprocess.Start(instanceCommand())
		if err != nil {
			return nil, err
		}
		d.instances = append(d.instances, p)
	}
	tables := make([]table, instances)
	err := d.onAll(ctx, func(ctx context.Context, i int, p *subprocess.Process) (err error) {
		tables[i], err = d.serve(ctx, p, d.bindAddrs[i], d.args.Members[i])
		return err
	})
	return tables, err
}

// serve makes p an instance, and returns its client once it is ready.
func (d *deployment) serve(ctx context.Context, p *subprocess.Process, bindAddr, advertiseAddr string) (table, error) {
	args := d.args
	args.BindAddr = bindAddr
	args.AdvertiseAddr = advertiseAddr
	client := new(remoteTable)
	return client, p.Call(ctx, "Serve", args, &client.addr)
}

func instanceCommand() *exec.Cmd {
	cmd := subprocess.Command(nil)
	cmd.Stderr = os.Stderr
	return cmd
}

// preload gives each cache the state at the end of a replay, and returns when the traffic is due to continue.
func (d *deployment) preload(ctx context.Context, m Measurement, preloads [instances]Preload) error {
	err := d.onAll(ctx, func(ctx context.Context, i int, p *subprocess.Process) error {
		return p.Call(ctx, "Touch", practiceRows(m.Workload, i), nil)
	})
	if err != nil {
		return err
	}
	start := time.Now().Add(preloadTime)
	err = d.onAll(ctx, func(ctx context.Context, i int, p *subprocess.Process) error {
		return p.Call(ctx, "Store", StoreArgs{preloads[i].Loaded, start}, nil)
	})
	if err != nil {
		return err
	}
	err = d.onAll(ctx, func(ctx context.Context, i int, p *subprocess.Process) error {
		if m.Cache != "redis" { // the only cache that keeps nothing in the instances
			if err := p.Call(ctx, "Touch", preloads[i].Hit, nil); err != nil {
				return err
			}
		}
		return p.Call(ctx, "Collect", struct{}{}, nil)
	})
	runtime.GC()
	time.Sleep(time.Until(start))
	return err
}

// onAll calls f for all instances concurrently, and waits for the calls.
func (d *deployment) onAll(ctx context.Context, f func(context.Context, int, *subprocess.Process) error) error {
	calls, ctx := errgroup.WithContext(ctx)
	for i, p := range d.instances {
		calls.Go(func() error { return f(ctx, i, p) })
	}
	return calls.Wait()
}

// cpu returns the CPU time of all processes.
func (d *deployment) cpu(ctx context.Context) (total time.Duration, err error) {
	for _, p := range d.instances {
		var cpu time.Duration
		if err := p.Call(ctx, "CPU", struct{}{}, &cpu); err != nil {
			return 0, err
		}
		total += cpu
	}
	if d.redis == nil {
		return total, nil
	}
	server, err := d.redis.ExternalUsage(ctx)
	return total + server.CPU, err
}

func (d *deployment) stop() (err error) {
	for _, p := range d.instances {
		p.Kill()
	}
	if d.database != nil {
		err = d.database.Close()
	}
	if d.redis != nil {
		err = errors.Join(err, d.redis.Close())
	}
	return err
}
