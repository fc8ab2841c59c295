package readthrough

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/bench/internal/process"
	"github.com/inelpandzic/imdgo/bench/internal/virtual"
)

// readyTimeout is how long the instances may take to start.
const readyTimeout = 30 * time.Second

// A Host runs one instance or one simulation in a child process. Its methods follow the rules of net/rpc.
type Host struct{}

// ServeArgs describes an instance.
type ServeArgs struct {
	Workload    Workload
	DatabaseURL string
	RedisAddr   string
	Members     []string // imdgo's addresses
	Index       int      // of this instance in Members
}

// Serve starts an instance, which runs until the process exits, and reports its URL once it is ready.
func (Host) Serve(args ServeArgs, url *string) error {
	c, err := openCache(args)
	if err != nil {
		return err
	}
	*url = serve(service{c, newRemoteTable(args.DatabaseURL)}).URL
	return nil
}

// CPU reports the CPU time of this process.
func (Host) CPU(_ struct{}, cpu *time.Duration) (err error) {
	*cpu, err = process.CPU()
	return err
}

// Simulate runs [Simulate] outside go test. It can be called once per process.
func (Host) Simulate(w Workload, r *Result) error {
	virtual.WithT(func(t *testing.T) { *r = Simulate(t, w) })
	return nil
}

func openCache(args ServeArgs) (cache, error) {
	ttl := args.Workload.ttl()
	switch args.Workload.Cache {
	case "imdgo":
		return openImdgo(args.Members, args.Index, ttl)
	case "otter":
		return newOtter(ttl)
	case "redis":
		return newRedis(args.RedisAddr, ttl), nil
	case "rueidis":
		return newRueidis(args.RedisAddr, ttl)
	}
	return nil, fmt.Errorf("unknown cache %q", args.Workload.Cache)
}

func openImdgo(members []string, index int, ttl time.Duration) (cache, error) {
	errorsOnly := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	c, err := imdgo.New(imdgo.WithMembers(members...), imdgo.WithBindAddr(members[index]), imdgo.WithInsecure(),
		imdgo.WithMemoryBytes(imdgoMemory), imdgo.WithLogger(errorsOnly))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), readyTimeout)
	defer cancel()
	if err := c.WaitReady(ctx); err != nil {
		return nil, err
	}
	return newImdgo(c, ttl)
}
