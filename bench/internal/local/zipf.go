package local

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/bench/internal/load"
	"github.com/inelpandzic/imdgo/bench/internal/process"
)

// Product is the value of the Zipf workload: 14 fields, about 260 bytes as MessagePack.
type Product struct {
	ID          int64
	SKU         string
	Name        string
	Description string
	Currency    string
	PriceCents  int64
	Stock       int
	Active      bool
	Tags        []string
	UpdatedAt   time.Time
	Seller      Seller
}

// Seller is the nested struct of a Product.
type Seller struct {
	ID     int64
	Name   string
	Rating float64
}

// newProduct allocates every string separately, as a database driver does.
func newProduct(i int) Product {
	id := strconv.Itoa(10_000_000 + i)
	return Product{
		ID:          int64(i),
		SKU:         "SKU-" + id,
		Name:        "Garden chair " + id,
		Description: "A folding chair of oiled teak, for the balcony: " + id,
		Currency:    strings.Clone("EUR"),
		PriceCents:  int64(1000 + i%90_000),
		Stock:       i % 500,
		Active:      true,
		Tags:        []string{strings.Clone("garden"), strings.Clone("furniture"), strings.Clone("sale")},
		UpdatedAt:   time.Unix(1_790_000_000+int64(i), 0).UTC(),
		Seller:      Seller{ID: int64(i % 50_000), Name: "Shop " + id, Rating: 4.5},
	}
}

// productCaches maps the kinds that run the Zipf workload to a function that returns a cache
// holding n products.
var productCaches = map[string]func(n int) (Cache[Product], error){
	"imdgo":        newFullImdgo,
	"otter":        withProducts(newOtter[Product]),
	"otter coarse": withProducts(newOtterCoarse[Product]),
}

// RunsZipf reports whether the named kind of cache runs the Zipf workload.
func RunsZipf(kind string) bool { return productCaches[kind] != nil }

func withProducts(open func(capacity int) (Cache[Product], error)) func(int) (Cache[Product], error) {
	return func(n int) (Cache[Product], error) {
		c, err := open(n)
		if err != nil {
			return nil, err
		}
		return c, setProducts(c, n)
	}
}

// setProducts stores n products. It closes the cache if a write fails.
func setProducts(c Cache[Product], n int) error {
	for i := range n {
		if err := c.Set(load.Key(uint64(i)), newProduct(i)); err != nil {
			return errors.Join(err, c.Close())
		}
	}
	c.Settle()
	return nil
}

// newFullImdgo returns a cache whose memory budget is just large enough for n products. It starts
// with too small a budget and scales it by the fraction that was evicted, so the cache is full
// whatever imdgo charges for an entry.
func newFullImdgo(n int) (Cache[Product], error) {
	const attempts, headroom = 10, 1.02
	budget := max(int64(n)*256, 1<<20)
	for range attempts {
		c, err := openImdgo[Product](imdgo.WithMemoryBytes(budget))
		if err != nil {
			return nil, err
		}
		if err := setProducts(c, n); err != nil {
			return nil, err
		}
		kept := c.entries.Len()
		if kept == n {
			return c, nil
		}
		if err := c.Close(); err != nil {
			return nil, err
		}
		budget = int64(float64(budget) * headroom * float64(n) / float64(max(kept, 1)))
	}
	return nil, fmt.Errorf("no budget up to %d bytes holds %d products", budget, n)
}

// zipfExponent is the skew of the key popularity, the default of YCSB.
const zipfExponent = 0.99

// zipfKeys returns a sequence of length keys out of n. The keys are adjacent in memory, so that
// fetching the next one does not add a CPU cache miss to the measurement.
func zipfKeys(n, length int) []string {
	cumulative, sum := make([]float64, n), 0.0
	for rank := range cumulative {
		sum += math.Pow(float64(rank+1), -zipfExponent)
		cumulative[rank] = sum
	}
	random := rand.New(rand.NewPCG(1, 2))
	byRank := random.Perm(n) // popularity is independent of the insertion order
	var text strings.Builder
	for range length {
		text.WriteString(load.Key(uint64(byRank[sort.SearchFloat64s(cumulative, random.Float64()*sum)])))
	}
	keys, size := make([]string, length), text.Len()/length
	for i := range keys {
		keys[i] = text.String()[i*size : (i+1)*size]
	}
	return keys
}

// ZipfArgs selects a cache for the Zipf workload, and the number of its entries.
type ZipfArgs struct {
	Kind     string
	Products int
}

func (h *Host) openZipf(args ZipfArgs) (none process.None, err error) {
	open := productCaches[args.Kind]
	if open == nil {
		return none, fmt.Errorf("cache %q does not run the Zipf workload", args.Kind)
	}
	cache, err := open(args.Products)
	if err != nil {
		return none, err
	}
	return none, h.host(args.Kind, cache, zipfKeys(args.Products, 4*args.Products))
}
