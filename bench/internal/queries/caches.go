package queries

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/maypok86/otter/v2"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// Caches lists the caches that a [Workload] can use.
var Caches = []string{"imdgo", "otter"}

type loader = func(ctx context.Context, key string) (string, error)

// instance is the cache of one instance of the service.
type instance struct {
	get    func(ctx context.Context, key string, load loader) (string, error)
	expire func(ctx context.Context, key string, ttl time.Duration) error
	close  func() error
	crash  func() // stops the cache without a word to the other instances
	query  loader // of the instance's release
}

// deployment opens the caches of a workload.
type deployment struct {
	workload Workload
	network  *imdgotest.Net
	members  []string
}

func newDeployment(w Workload) deployment {
	d := deployment{workload: w, network: imdgotest.NewNet()}
	for i := range w.Instances {
		d.members = append(d.members, fmt.Sprint("n", i+1))
	}
	return d
}

// independentCaches returns the number of caches that must be warmed up separately. All imdgo instances share
// one replicated cache.
func (d deployment) independentCaches() int {
	if d.workload.Cache == "imdgo" {
		return 1
	}
	return d.workload.Instances
}

// open opens the cache of instance i, and waits until it is ready.
func (d deployment) open(ctx context.Context, i int, r Release) (*instance, error) {
	switch d.workload.Cache {
	case "imdgo":
		return d.openImdgo(ctx, d.members[i], r)
	case "otter":
		return d.openOtter()
	}
	return nil, fmt.Errorf("unknown cache %q", d.workload.Cache)
}

func (d deployment) openImdgo(ctx context.Context, name string, r Release) (*instance, error) {
	// All instances share one executable. Those that start concurrently run the same release.
	if err := os.Setenv("IMDGO_RELEASE", fmt.Sprint(r.Number)); err != nil {
		return nil, err
	}
	d.network.Revive(name)
	opts := []imdgo.Option{imdgo.WithMembers(d.members...), imdgo.WithBindAddr(name),
		imdgo.WithNetwork(d.network.Node(name)), imdgo.WithInsecure(), imdgo.WithMemoryBytes(d.workload.Memory),
		imdgo.WithLogger(slog.New(slog.DiscardHandler))}
	if d.workload.DataDir != "" {
		opts = append(opts, imdgo.WithDataDir(filepath.Join(d.workload.DataDir, name)))
	}
	cache, err := imdgo.New(opts...)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	rows, err := imdgo.OpenMap[string, string](cache, "rows", imdgo.TTL(d.workload.TTL))
	if err = errors.Join(err, cache.WaitReady(ctx)); err != nil {
		return nil, errors.Join(err, cache.Close())
	}
	return &instance{
		get: func(ctx context.Context, key string, load loader) (string, error) {
			return rows.GetOrLoad(ctx, key, load)
		},
		expire: func(ctx context.Context, key string, ttl time.Duration) error {
			_, err := rows.Expire(ctx, key, ttl)
			return err
		},
		close: cache.Close,
		crash: func() {
			d.network.Kill(name)
			_ = cache.Close() // only ends the goroutines, and may fail for lack of a network
		},
	}, nil
}

// otterOverhead approximates otter's heap per entry, excluding the key and the value; the benchmark case "heap"
// measures it.
const otterOverhead = 112

// openOtter returns a cache whose entries take as much heap as imdgo's whole budget.
func (d deployment) openOtter() (*instance, error) {
	allocated := cap(slices.Grow([]byte(nil), d.workload.ValueSize)) // rounded up to a size class
	cache, err := otter.New(&otter.Options[string, string]{
		MaximumSize:      int(d.workload.Memory) / (keySize + allocated + otterOverhead),
		ExpiryCalculator: otter.ExpiryWriting[string, string](d.workload.TTL),
	})
	if err != nil {
		return nil, err
	}
	return &instance{
		get: func(ctx context.Context, key string, load loader) (string, error) {
			return cache.Get(ctx, key, otter.LoaderFunc[string, string](load))
		},
		expire: func(_ context.Context, key string, ttl time.Duration) error {
			cache.SetExpiresAfter(key, ttl)
			return nil
		},
		close: func() error {
			cache.StopAllGoroutines()
			return nil
		},
		crash: func() { cache.StopAllGoroutines() },
	}, nil
}
