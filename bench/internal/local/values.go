package local

import (
	"bytes"
	"errors"
	"strconv"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/load"
)

// A valueType creates and uses the values of a workload.
type valueType[V any] struct {
	create func(i int) V
	use    func(V) bool // reads from the value as a caller would, and reports whether it is intact
}

var (
	sessions = valueType[Session]{
		func(i int) Session { return Session{User: "Ada", Roles: []string{"reader", "writer"}, Seen: int64(i)} },
		func(s Session) bool { return useString(s.User) },
	}
	byteSlices = valueType[[]byte]{
		func(int) []byte { return bytes.Clone(load.Value) },
		func(b []byte) bool { return len(b) > 0 && b[0] != 0 },
	}
	products = valueType[Product]{NewProduct, func(p Product) bool { return p.use() }}
)

// filled returns a new cache that holds n values.
func (t valueType[V]) filled(open func(capacity int) (Cache[V], error), n int) (Cache[V], error) {
	c, err := open(n)
	if err != nil {
		return nil, err
	}
	return c, t.store(c, n)
}

// store stores n values. It closes the cache if a write fails.
func (t valueType[V]) store(c Cache[V], n int) error {
	for i := range n {
		if err := c.Set(load.Key(uint64(i)), t.create(i)); err != nil {
			return errors.Join(err, c.Close())
		}
	}
	c.Flush()
	return nil
}

// readAll reads the first n keys, and returns the number of hits.
func (t valueType[V]) readAll(c Cache[V], n int) int {
	return c.Read(drawKeys(n, sequence(0)), t.use)
}

// useString reads a byte of s, so that a reader pays for fetching the value, and not only its address.
func useString(s string) bool { return s != "" && s[0] != 0 }

// Product is the value of the product workloads: 14 fields, about 260 bytes as MessagePack.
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

// NewProduct returns the product with ID i. It allocates every string separately, as a database driver does.
func NewProduct(i int) Product {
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

func (p *Product) use() bool {
	return useString(p.Name) && useString(p.Description) && useString(p.Seller.Name)
}
