package queries

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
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
	get   func(ctx context.Context, key string, load loader) (string, error)
	close func() error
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
func (d deployment) open(ctx context.Context, i int) (*instance, error) {
	switch d.workload.Cache {
	case "imdgo":
		return d.openImdgo(ctx, d.members[i])
	case "otter":
		return d.openOtter()
	}
	return nil, fmt.Errorf("unknown cache %q", d.workload.Cache)
}

func (d deployment) openImdgo(ctx context.Context, name string) (*instance, error) {
	cache, err := imdgo.New(imdgo.WithMembers(d.members...), imdgo.WithBindAddr(name),
		imdgo.WithNetwork(d.network.Node(name)), imdgo.WithInsecure(), imdgo.WithMemoryBytes(d.workload.Memory),
		imdgo.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	rows, err := imdgo.OpenMap[string, string](cache, "rows", imdgo.TTL(d.workload.TTL))
	if err = errors.Join(err, cache.WaitReady(ctx)); err != nil {
		return nil, errors.Join(err, cache.Close())
	}
	get := func(ctx context.Context, key string, load loader) (string, error) {
		return rows.GetOrLoad(ctx, key, load)
	}
	return &instance{get, cache.Close}, nil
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
	get := func(ctx context.Context, key string, load loader) (string, error) {
		return cache.Get(ctx, key, otter.LoaderFunc[string, string](load))
	}
	return &instance{get, func() error {
		cache.StopAllGoroutines()
		return nil
	}}, nil
}
