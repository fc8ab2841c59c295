package main

import (
	"math"
	"math/rand/v2"
	"sort"
)

// generators produce access patterns that no public trace shows in isolation. They are deterministic.
var generators = []struct {
	name string
	keys func() []uint32
}{
	{"zipf-0.7", func() []uint32 { return zipf(.7, 300_000, 50_000) }},
	{"zipf-1.0", func() []uint32 { return zipf(1, 300_000, 50_000) }},
	{"zipf-1.2", func() []uint32 { return zipf(1.2, 300_000, 50_000) }},
	{"scan", scan},
	{"zipf+scans", zipfWithScans},
	{"zipf+loop", zipfWithLoop},
	{"loops", loops},
	{"shifting", shifting},
	{"recent", recent},
	{"one-hit", oneHit},
}

func newRand(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 2026)) }

// popularity is a Zipf distribution, stored as cumulative weights. Rank r has the weight 1/(r+1)^s.
type popularity []float64

func newPopularity(s float64, n int) popularity {
	sums := make(popularity, n)
	sum := 0.0
	for r := range sums {
		sum += math.Pow(float64(r+1), -s)
		sums[r] = sum
	}
	return sums
}

func (p popularity) draw(rng *rand.Rand) uint32 {
	return uint32(min(sort.SearchFloat64s(p, rng.Float64()*p[len(p)-1]), len(p)-1))
}

// zipf returns requests with a static Zipf distribution.
func zipf(s float64, requests, keys int) []uint32 {
	rng := newRand(1)
	p := newPopularity(s, keys)
	out := make([]uint32, requests)
	for i := range out {
		out[i] = p.draw(rng)
	}
	return out
}

// scan requests all keys in order, five times over: a loop too large for any cache.
func scan() (out []uint32) {
	for range 5 {
		for k := range uint32(40_000) {
			out = append(out, k)
		}
	}
	return out
}

// zipfWithScans interrupts Zipf requests with scans of keys that are never requested again.
func zipfWithScans() (out []uint32) {
	rng := newRand(2)
	p := newPopularity(.9, 20_000)
	next := uint32(20_000)
	for len(out) < 300_000 {
		for range 5_000 {
			out = append(out, p.draw(rng))
		}
		for range 3_000 {
			out = append(out, next)
			next++
		}
	}
	return out
}

// zipfWithLoop alternates between Zipf requests and a cyclic scan.
func zipfWithLoop() (out []uint32) {
	rng := newRand(3)
	p := newPopularity(.9, 20_000)
	for i := range uint32(150_000) {
		out = append(out, p.draw(rng), 20_000+i%8_000)
	}
	return out
}

// loops runs cyclic scans of several lengths, one after the other.
func loops() (out []uint32) {
	first := uint32(0)
	for _, length := range []uint32{200, 500, 1_000, 2_000, 4_000} {
		for i := range 10 * length {
			out = append(out, first+i%length)
		}
		first += length
	}
	return append(out, out...)
}

// shifting returns Zipf requests whose hot set drifts continuously, so that every key is popular once.
func shifting() (out []uint32) {
	rng := newRand(4)
	p := newPopularity(.9, 10_000)
	for i := range uint32(300_000) {
		out = append(out, p.draw(rng)+i/10)
	}
	return out
}

// recent favors recently requested keys. The reuse distance follows a power law, and one request in five is
// for a new key.
func recent() []uint32 {
	rng := newRand(5)
	out := []uint32{0}
	for next := uint32(1); len(out) < 300_000; {
		if rng.IntN(5) == 0 {
			out = append(out, next)
			next++
			continue
		}
		back := int(math.Exp(rng.Float64() * math.Log(float64(len(out)))))
		out = append(out, out[len(out)-back])
	}
	return out
}

// oneHit alternates between Zipf requests and keys that are requested only once.
func oneHit() (out []uint32) {
	rng := newRand(6)
	p := newPopularity(.9, 20_000)
	for i := range uint32(150_000) {
		out = append(out, p.draw(rng), 20_000+i)
	}
	return out
}
