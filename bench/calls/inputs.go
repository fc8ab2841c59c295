package main

import (
	"math/rand/v2"
	"strings"

	"github.com/inelpandzic/imdgo"
)

// inputs describes the keys, the value and the map of a row.
type inputs struct {
	label       string
	keySize     int
	entries     int // how many keys are stored
	batch       int // keys per call
	newValue    func(*rand.Rand) any
	options     []imdgo.MapOption
	partitioned bool
}

var (
	small      = inputs{label: "small", keySize: 16, entries: 1000, batch: 1, newValue: recordOf(0)}
	longKeys   = small.sized("1 KB keys", 1000, 1000, recordOf(0))
	largeValue = small.sized("8 KB struct", 16, 100, recordOf(100))
	integers   = small.sized("1,000 integers", 16, 100, newIntegers)
	counter    = small.sized("integer", 16, 1000, func(r *rand.Rand) any { return r.Int64N(1000) })
	fewBytes   = small.sized("100 bytes", 16, 1000, bytesOf(100))
	manyBytes  = small.sized("16 KB, 1 KB keys", 1000, 100, bytesOf(16_000))
	smallBatch = small.batched("10 keys", 10)
	largeBatch = small.batched("1,000 keys", 1000)
	tagged     = small.opened("tags", imdgo.TagsFunc(func(key string, _ record) []string { return []string{key} }))
)

func (in inputs) sized(label string, keySize, entries int, newValue func(*rand.Rand) any) inputs {
	in.label = label
	in.keySize = keySize
	in.entries = entries
	in.newValue = newValue
	return in
}

func (in inputs) batched(label string, batch int) inputs {
	in.label = label
	in.batch = batch
	return in
}

func (in inputs) opened(label string, options ...imdgo.MapOption) inputs {
	in.label = label
	in.options = options
	return in
}

// A record is both the small struct and the large one, because each value type adds seconds to the build.
type record struct {
	ID    int64
	Name  string
	Email string
	Lines []line
}

// A line takes about 80 bytes when it is encoded.
type line struct {
	SKU, Title string
	Count      int
	Price      float64
}

func recordOf(lines int) func(*rand.Rand) any {
	return func(r *rand.Rand) any {
		v := record{ID: r.Int64N(1e9), Name: letters(r, 16), Email: letters(r, 24)}
		for range lines {
			v.Lines = append(v.Lines, line{letters(r, 12), letters(r, 32), r.IntN(100), r.Float64()})
		}
		return v
	}
}

func newIntegers(r *rand.Rand) any {
	v := make([]int, 1000)
	for i := range v {
		v[i] = r.IntN(1e6)
	}
	return v
}

func bytesOf(n int) func(*rand.Rand) any {
	return func(r *rand.Rand) any { return []byte(letters(r, n)) }
}

func letters(r *rand.Rand, n int) string {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte('a' + r.IntN(26))
	}
	return string(b)
}

// newKeys returns n random keys. Long keys share a prefix, as URLs and queries do.
func newKeys(r *rand.Rand, n, size int) []string {
	const distinct = 16
	prefix := strings.Repeat("k", size-distinct)
	keys := make([]string, n)
	for i := range keys {
		keys[i] = prefix + letters(r, distinct)
	}
	return packed(keys)
}

// packed returns copies of keys that are adjacent in memory, so that fetching the next key is cheap. A copy also keeps
// otter from recognizing a key by its address.
func packed(keys []string) []string {
	text := strings.Clone(strings.Join(keys, ""))
	copies := make([]string, len(keys))
	for i, key := range keys {
		copies[i] = text[:len(key)]
		text = text[len(key):]
	}
	return copies
}
