package readthrough

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// roundTrip is the latency of the simulated network between instances.
const roundTrip = 500 * time.Microsecond

// Simulation returns a workload, without a cache, whose results in virtual time the documents show.
func Simulation(query time.Duration, fixedHits bool) Workload {
	return Workload{Query: query, Rate: 3000, Duration: 4 * time.Second, FixedHits: fixedHits}
}

// Simulate runs w in virtual time, without HTTP and without a warm-up. Only the database and the network between the
// instances take time. With imdgo, the first instance is the leader.
func Simulate(t *testing.T, w Workload) (r Result) {
	synctest.Test(t, func(t *testing.T) {
		caches, messages := simulatedCaches(t, w)
		db := newDatabase(w.Query)
		var tables []table
		for _, c := range caches {
			tables = append(tables, service{c, db})
		}
		g := newGenerator(w, db, tables)
		err := g.preload(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second) // new members are polled more often

		before := messages()
		r, err = g.run(t.Context(), w.Duration)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(50 * time.Millisecond) // the last stores count too
		r.Messages = messages() - before
	})
	return r
}

// RoundTripsPerMiss returns the mean number of round trips that a miss on a follower takes beyond its query. The result
// must be from [Simulate] with FixedHits, in which a hit takes no time and no miss shares a query.
func (r Result) RoundTripsPerMiss() float64 {
	var added []time.Duration
	for _, read := range r.Reads {
		if read.Instance > 0 && read.Latency > 0 {
			added = append(added, read.Latency-r.QueryTime)
		}
	}
	return float64(mean(added)) / float64(roundTrip)
}

// simulatedCaches returns the cache of each instance, and a function that counts the messages between them.
func simulatedCaches(t *testing.T, w Workload) (caches []cache, messages func() int) {
	switch w.Cache {
	case "imdgo":
		return simulatedImdgo(t, w.ttl())
	case "otter":
		return simulatedOtter(t, w.ttl()), func() int { return 0 }
	}
	t.Fatalf("cannot simulate the cache %q", w.Cache)
	return nil, nil
}

func simulatedImdgo(t *testing.T, ttl time.Duration) (caches []cache, messages func() int) {
	cluster := imdgotest.NewCluster(t, instances, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(imdgoMemory)))
	nodes := append([]*imdgotest.Node{cluster.Leader()}, cluster.Followers()...)
	for i, node := range nodes {
		for _, other := range nodes[:i] {
			cluster.Delay(node.Name, other.Name, roundTrip/2)
		}
		c, err := newImdgo(node.Cache, ttl)
		if err != nil {
			t.Fatal(err)
		}
		caches = append(caches, c)
	}
	return caches, func() (n int) {
		for _, node := range nodes {
			n += int(cluster.Net().Traffic(node.Name).Writes)
		}
		return n
	}
}

func simulatedOtter(t *testing.T, ttl time.Duration) (caches []cache) {
	for range instances {
		c, err := newOtter(ttl)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.rows.StopAllGoroutines() })
		caches = append(caches, c)
	}
	return caches
}
