package readthrough

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/inelpandzic/imdgo/bench/internal/system"
	"github.com/inelpandzic/imdgo/internal/subprocess"
)

// Measure runs w on new processes, after a warm-up of one TTL or w.Duration, whichever is shorter. Each instance is a
// child that command returns, and that must serve a [Host]. The database and the clients run in this process.
func Measure(ctx context.Context, w Workload, command func() *exec.Cmd) (r Result, err error) {
	db := newDatabase(w.Query)
	server := serve(db)
	defer server.Close()

	var d deployment
	defer func() { err = errors.Join(err, d.stop()) }()
	tables, err := d.start(ctx, ServeArgs{Workload: w, DatabaseURL: server.URL}, command)
	if err != nil {
		return Result{}, fmt.Errorf("starting the instances: %w", err)
	}

	g := newGenerator(w, db, tables)
	if err := g.preload(ctx); err != nil {
		return Result{}, err
	}
	if _, err := g.run(ctx, min(w.ttl(), w.Duration)); err != nil {
		return Result{}, err
	}
	before, err := d.cpu(ctx)
	if err != nil {
		return Result{}, err
	}
	r, err = g.run(ctx, w.Duration)
	if err != nil {
		return Result{}, err
	}
	after, err := d.cpu(ctx)
	r.CPU = after - before
	return r, err
}

// A deployment holds the processes of a service.
type deployment struct {
	instances []*subprocess.Process
	redis     system.Node // nil unless the cache needs a server
}

// start starts the processes, and returns a client of each instance once all are ready.
func (d *deployment) start(ctx context.Context, args ServeArgs, command func() *exec.Cmd) (_ []table, err error) {
	switch args.Workload.Cache {
	case "imdgo":
		args.Members, err = subprocess.FreeAddrs(instances)
	case "redis", "rueidis":
		d.redis, args.RedisAddr, err = system.StartRedisServer(ctx)
	}
	if err != nil {
		return nil, err
	}
	for range instances {
		p, err := subprocess.Start(command())
		if err != nil {
			return nil, err
		}
		d.instances = append(d.instances, p)
	}

	tables := make([]table, instances)
	starting, ctx := errgroup.WithContext(ctx) // together, because imdgo needs a quorum
	for i, p := range d.instances {
		own := args
		own.Index = i
		starting.Go(func() error {
			var url string
			if err := p.Call(ctx, "Serve", own, &url); err != nil {
				return err
			}
			tables[i] = newRemoteTable(url)
			return nil
		})
	}
	return tables, starting.Wait()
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

func (d *deployment) stop() error {
	for _, p := range d.instances {
		p.Kill()
	}
	if d.redis == nil {
		return nil
	}
	return d.redis.Close()
}
