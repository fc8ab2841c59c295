package integration

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/footprint"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

const headroomBudget = 8 << 20

// A slowValue takes 100 ms of virtual time to decode. It then takes an eighth of headroomBudget, which is more than a
// full cache has for decoded values.
type slowValue struct {
	encodedSize int
	decoded     []byte
	compiled    func() // keeps the value from being measured
}

var (
	largeSlowValue    = slowValue{encodedSize: 5000}
	unmeasurableValue = slowValue{encodedSize: 6000}
)

func (v slowValue) MarshalBinary() ([]byte, error) { return make([]byte, v.encodedSize), nil }

func (v *slowValue) UnmarshalBinary(data []byte) error {
	time.Sleep(100 * time.Millisecond)
	v.encodedSize = len(data)
	if len(data) == unmeasurableValue.encodedSize {
		v.compiled = func() {}
	} else {
		v.decoded = make([]byte, headroomBudget/8)
	}
	return nil
}

// storeSlowValue stores v where it is not evicted, and returns a function that reads it.
func storeSlowValue(t *testing.T, c *imdgo.Cache, v slowValue, opts ...imdgo.MapOption) (read func()) {
	m := open[string, slowValue](t, c, "hot", append(opts, imdgo.NoEviction)...)
	ok(t, m.Set(ctx, "k", v))
	return func() {
		if _, found := m.Get("k"); !found {
			t.Error("the value is missing")
		}
	}
}

// keepReading calls read for 25 s, and returns how long the last call took.
func keepReading(read func()) (took time.Duration) {
	for end := time.Now().Add(25 * time.Second); time.Now().Before(end); time.Sleep(300 * time.Millisecond) {
		start := time.Now()
		read()
		took = time.Since(start)
	}
	return took
}

// fillWithRows writes rows of the given size until some are evicted, and returns the number of entries.
func fillWithRows(t testing.TB, c *imdgo.Cache, size int) int {
	rows, row := open[string, []byte](t, c, "rows"), make([]byte, size)
	for before := c.Stats().Evictions; c.Stats().Evictions == before; {
		batch := map[string][]byte{}
		for range 50 {
			batch[string(binary.BigEndian.AppendUint64(nil, rand.Uint64()))] = row
		}
		ok(t, rows.SetMany(ctx, batch))
	}
	return int(c.Stats().Entries)
}

// wantEntriesLeft checks the percentage of the entries of a full cache that c holds now.
func wantEntriesLeft(t *testing.T, c *imdgo.Cache, full, percent int) {
	t.Helper()
	if got := 100 * int(c.Stats().Entries) / full; got < percent-2 || got > percent+2 {
		t.Errorf("the cache holds %d%% of its entries, want %d%%", got, percent)
	}
}

// Nothing is written, and the rows are too many for one log entry to evict.
func TestSlowDecodingFreesAQuarterOfAFullCache(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log lockedBuffer
		c := newSingleNode(t, imdgo.WithMemoryBytes(headroomBudget),
			imdgo.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		read := storeSlowValue(t, c, largeSlowValue)
		full := fillWithRows(t, c, 1)
		atMost(t, "a hit", keepReading(read), 0)
		wantEntriesLeft(t, c, full, 75)
		fillWithRows(t, c, 1)
		wantEntriesLeft(t, c, full, 75)
		wantResults(t, result(strings.Count(log.String(), "event=decoding_slow map=hot")), "1")
	})
}

// The first leader must not act on the reports of its previous term either.
func TestHeadroomLastsAsLongAsItsReader(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for _, changesLeader := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(headroomBudget)))
			leader, reader, other := c.Leader().Cache, c.Followers()[0], c.Followers()[1].Cache
			transferTo := func(next *imdgo.Cache) {
				if changesLeader {
					ok(t, next.Cluster().TransferLeadership(ctx, nodeAddr(next)))
					time.Sleep(3 * time.Second)
				}
			}
			read := storeSlowValue(t, reader.Cache, largeSlowValue)
			full := fillWithRows(t, leader, 2000)
			atMost(t, "a hit", keepReading(read), 0)
			transferTo(other)
			fillWithRows(t, leader, 2000)
			wantEntriesLeft(t, leader, full, 75)
			ok(t, c.Converged(ctx))

			c.Kill(reader.Name)
			time.Sleep(10 * time.Second)
			fillWithRows(t, leader, 2000)
			transferTo(leader)
			wantEntriesLeft(t, leader, full, 100)
		})
	}
}

func TestHeadroomTakesNoRoomFromSessions(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	fit := map[bool]int{}
	for _, hasHeadroom := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := newSingleNode(t, imdgo.WithMemoryBytes(headroomBudget))
			read := storeSlowValue(t, c, largeSlowValue)
			fillWithRows(t, c, 4000)
			if hasHeadroom {
				atMost(t, "a hit", keepReading(read), 0)
			}
			sessions := open[string, []byte](t, c, "sessions", imdgo.Authoritative())
			for ; ; fit[hasHeadroom]++ {
				err := sessions.Set(ctx, key(fit[hasHeadroom]), make([]byte, 4000))
				if errors.Is(err, imdgo.ErrFull) {
					break
				}
				ok(t, err)
			}
		})
	}
	wantResults(t, result(fit[true]), result(fit[false]))
}

func TestPartitionsDoNotBorrowTheHeadroom(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newSingleNode(t, imdgo.WithMemoryBytes(headroomBudget))
		read := storeSlowValue(t, c, largeSlowValue)
		rows := openPartitioned[[]byte](t, c, "rows")
		for i := range headroomBudget / 4000 {
			ok(t, rows.Set(ctx, key(i), make([]byte, 4000)))
		}
		start := time.Now()
		read()
		read()
		wantResults(t, result(time.Since(start)), "200ms")
		atMost(t, "a hit", keepReading(read), 0)
	})
}

func TestHeadroomStaysWithinTheBudget(t *testing.T) {
	testtier.Long(t)
	skipUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		c := newSingleNode(t, imdgo.WithMemoryBytes(headroomBudget))
		before := footprint.Heap()
		read := storeSlowValue(t, c, largeSlowValue)
		fillWithRows(t, c, 4000)
		atMost(t, "a hit", keepReading(read), 0)
		fillWithRows(t, c, 4000)
		atMost(t, "growth of the heap", footprint.Heap()-before, headroomBudget)
	})
}

func TestNoHeadroomWhereItWouldNotHelp(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	for name, prepare := range map[string]func(*testing.T, *imdgo.Cache) (read func()){
		"small value": func(t *testing.T, c *imdgo.Cache) func() {
			return storeSlowValue(t, c, slowValue{encodedSize: 4000})
		},
		"CopyOnRead": func(t *testing.T, c *imdgo.Cache) func() {
			return storeSlowValue(t, c, largeSlowValue, imdgo.CopyOnRead())
		},
		"unmeasurable value": func(t *testing.T, c *imdgo.Cache) func() {
			return storeSlowValue(t, c, unmeasurableValue)
		},
		"concurrent first reads of each version": func(t *testing.T, c *imdgo.Cache) func() {
			return func() {
				read := storeSlowValue(t, c, largeSlowValue)
				var other sync.WaitGroup
				other.Go(read)
				read()
				other.Wait()
			}
		},
		"partitioned map": func(t *testing.T, c *imdgo.Cache) func() {
			m := openPartitioned[slowValue](t, c, "hot", imdgo.NoEviction)
			ok(t, m.Set(ctx, "k", largeSlowValue))
			return func() {
				_, err := m.Get(ctx, "k")
				ok(t, err)
			}
		},
		"one long iteration": func(t *testing.T, c *imdgo.Cache) func() {
			m := open[string, slowValue](t, c, "hot", imdgo.NoEviction)
			for i := range 300 {
				ok(t, m.Set(ctx, key(i), largeSlowValue))
			}
			return func() { m.All()(func(string, slowValue) bool { return true }) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newSingleNode(t, imdgo.WithMemoryBytes(headroomBudget))
				read := prepare(t, c)
				full := fillWithRows(t, c, 4000)
				if keepReading(read) == 0 {
					t.Error("the value is kept decoded")
				}
				wantEntriesLeft(t, c, full, 100)
			})
		})
	}
}

// BenchmarkLargeHits reads large values in a cache that small rows have filled. It reports the time of a hit in the
// first 10 s, and times the hits after 30 s, when the cache has freed memory for their decoded values.
func BenchmarkLargeHits(b *testing.B) {
	b.Run("document", func(b *testing.B) {
		document := map[string]any{}
		for i := range 4000 {
			rule := map[string]any{"country": "de"}
			document[fmt.Sprint("flag-", i)] = map[string]any{"on": true, "percent": 12.5, "rule": rule}
		}
		benchmarkLargeHits[any](b, 51<<20, 1, document)
	})
	b.Run("lists", func(b *testing.B) {
		type product struct {
			ID          int
			Name, Label string
			Price       float64
			Tags        []string
		}
		list := make([]product, 1000)
		for i := range list {
			name := fmt.Sprint("green tea number ", i)
			list[i] = product{i, name, "loose leaves in a tin", 4, []string{"tea", "green"}}
		}
		benchmarkLargeHits(b, 102<<20, 100, list)
	})
}

func benchmarkLargeHits[V any](b *testing.B, budget int64, keys int, v V) {
	c := newSingleNode(b, imdgo.WithMemoryBytes(budget))
	fillWithRows(b, c, 100)
	m := open[int, V](b, c, "hot")
	load := func(context.Context, int) (V, error) { return v, nil }
	read := func() {
		if _, err := m.GetOrLoad(ctx, rand.N(keys), load); err != nil {
			b.Fatal(err)
		}
	}
	readFor := func(d time.Duration) (nsPerRead float64) {
		reads := 0
		for start := time.Now(); time.Since(start) < d; reads++ {
			read()
		}
		return float64(d) / float64(reads)
	}
	atFirst := readFor(10 * time.Second)
	readFor(20 * time.Second)
	b.ReportAllocs()
	for b.Loop() {
		read()
	}
	b.ReportMetric(atFirst, "first-ns/op")
}

// BenchmarkSetInFullCache evicts an entry with each write.
func BenchmarkSetInFullCache(b *testing.B) {
	c := newSingleNode(b, imdgo.WithMemoryBytes(headroomBudget))
	fillWithRows(b, c, 100)
	rows, row := open[string, []byte](b, c, "rows"), make([]byte, 100)
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		ok(b, rows.Set(ctx, key(i), row))
	}
}
