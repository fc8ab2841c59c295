package local

import (
	"errors"

	"github.com/inelpandzic/imdgo"
)

// CapacityArgs selects a kind of cache and its memory in bytes.
type CapacityArgs struct {
	Kind   string
	Memory int64
}

// Capacity is the number of [Product] values that a cache holds, and its live heap in bytes.
type Capacity struct{ Entries, Heap int64 }

// productBytes is a lower bound for the memory that any cache needs per product.
const productBytes = 384

// capacity measures how many products fit into args.Memory. imdgo is given that memory as its budget and more
// products than fit; those that remain are counted. The other caches have no limit in bytes, so their count is
// extrapolated from the heap that they use.
func capacity(args CapacityArgs) (Capacity, error) {
	before, err := usageAfterGC()
	if err != nil {
		return Capacity{}, err
	}
	n := int(args.Memory / productBytes)
	var c Cache[Product]
	if args.Kind == "imdgo" {
		c, err = openImdgo[Product](imdgo.WithMemoryBytes(args.Memory))
	} else {
		c, err = newOtterOfKind[Product](args.Kind, n)
	}
	if err != nil {
		return Capacity{}, err
	}
	if err := products.store(c, n); err != nil {
		return Capacity{}, err
	}
	found := int64(products.readAll(c, n))
	after, err := usageAfterGC()
	result := Capacity{found, after.Heap - before.Heap}
	if args.Kind != "imdgo" {
		result = Capacity{int64(float64(found) * float64(args.Memory) / float64(result.Heap)), args.Memory}
	}
	return result, errors.Join(err, c.Close())
}
