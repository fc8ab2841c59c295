package misses

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// These tests cover the runs that are too long for the model.

const testLifetime = 10 * time.Second

// A hotKey simulates the readers of one key on one node. A position is the number of changes of the key.
type hotKey struct {
	t   *testing.T
	log Log[int]
	rng *rand.Rand

	isVolatile    bool // no two queries return the same bytes
	maxQueryTime  time.Duration
	unmatchedRate float64

	now           time.Duration
	row, position int
	isCached      bool
	running       []query
	queries       int
}

type query struct {
	end      time.Duration
	row      int
	checksum uint64
}

func newHotKey(t *testing.T) *hotKey {
	return &hotKey{t: t, log: Log[int]{Lifetime: testLifetime}, rng: rand.New(rand.NewPCG(1, 2))}
}

// change commits and invalidates.
func (k *hotKey) change() {
	k.row++
	k.position++
	k.isCached = false
}

// run reads the key every 10 ms.
func (k *hotKey) run(d time.Duration) {
	for end := k.now + d; k.now < end; k.now += 10 * time.Millisecond {
		if !k.isCached {
			k.miss()
		}
		hasEnded := func(q query) bool { return q.end <= k.now }
		for _, q := range k.running {
			if hasEnded(q) {
				k.fill(q)
			}
		}
		k.running = slices.DeleteFunc(k.running, hasEnded)
	}
}

func (k *hotKey) miss() {
	k.log.Miss(k.now, k.position)
	k.queries++
	q := query{k.now + time.Duration(k.rng.Int64N(int64(k.maxQueryTime))), k.row, uint64(k.row) + 2}
	if k.isVolatile {
		q.checksum = k.rng.Uint64()
	}
	if k.rng.Float64() >= k.unmatchedRate {
		k.running = append(k.running, q)
	}
}

func (k *hotKey) fill(q query) {
	value := NewHash(q.checksum)
	switch action, position := k.log.Fill(k.now, value); {
	case action == Store && position == k.position:
		if q.row != k.row {
			k.t.Fatalf("at %v, row %d is stored after the invalidation of row %d", k.now, q.row, k.row)
		}
		k.isCached = true
		k.position++
		k.log.Stored(value)
	case action == Invalidate, action == Compare && (k.isVolatile || !k.isCached || q.row != k.row):
		k.isCached = false
		k.position++
	}
}

func TestHotKeyIsNeverStaleAndIsCachedAgain(t *testing.T) {
	for _, isVolatile := range []bool{false, true} {
		for _, maxQueryTime := range []time.Duration{50 * time.Millisecond, time.Second, 3 * time.Second} {
			for _, unmatchedRate := range []float64{0, 0.1} {
				k := newHotKey(t)
				k.isVolatile = isVolatile
				k.maxQueryTime = maxQueryTime
				k.unmatchedRate = unmatchedRate
				for range 10 {
					for range k.rng.IntN(30) {
						k.change()
						k.run(time.Duration(k.rng.Int64N(int64(2 * time.Second))))
					}
					k.change()
					k.run(testLifetime + 200*time.Millisecond)
					before := k.queries
					k.run(time.Duration(k.rng.Int64N(int64(testLifetime))))
					if !k.isCached || k.queries > before {
						t.Errorf("volatile: %v, queries of up to %v, %v unmatched: at %v, the key is not cached again",
							isVolatile, maxQueryTime, unmatchedRate, k.now)
					}
				}
			}
		}
	}
}

func TestUnmatchedMissesDoNotAddUp(t *testing.T) {
	k := newHotKey(t)
	k.maxQueryTime = time.Millisecond
	k.unmatchedRate = 0.01
	const changes = 2000
	for range changes {
		k.change()
		k.run(2 * time.Second)
	}
	if k.queries > 4*changes {
		t.Errorf("%d changes took %d queries", changes, k.queries)
	}
}

func TestKeyThatIsNeverFilledTakesBoundedMemory(t *testing.T) {
	l := Log[int]{Lifetime: testLifetime}
	now := time.Duration(0)
	for ; now < 3*testLifetime; now += time.Millisecond {
		l.Miss(now, 0)
		if len(l.records) > exactRecords+timeSlices {
			t.Fatalf("%d records at %v", len(l.records), now)
		}
	}
	if l.IsEmpty(now) || !l.IsEmpty(now+testLifetime) {
		t.Error("the log does not become empty after the lifetime of its last miss")
	}
}
