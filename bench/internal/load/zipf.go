package load

import (
	"math"
	"math/rand/v2"
	"sort"
)

// Zipf returns a generator of numbers in [0, n) whose popularity follows a Zipf distribution. Unlike
// [rand.Zipf], it accepts exponents below 1. Every generator yields the same sequence for the same arguments.
func Zipf(n int, exponent float64) func() int {
	return ZipfFrom(rand.New(rand.NewPCG(1, 2)), n, exponent)
}

// ZipfFrom is like [Zipf], but draws from random.
func ZipfFrom(random *rand.Rand, n int, exponent float64) func() int {
	cumulative := make([]float64, n)
	sum := 0.0
	for rank := range cumulative {
		sum += math.Pow(float64(rank+1), -exponent)
		cumulative[rank] = sum
	}
	byRank := random.Perm(n) // popularity is independent of the insertion order
	return func() int { return byRank[sort.SearchFloat64s(cumulative, random.Float64()*sum)] }
}
