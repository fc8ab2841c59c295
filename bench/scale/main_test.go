package main

import (
	"fmt"
	"os"
	"testing"
)

func TestMain(m *testing.M) {
	serveIfChild()
	os.Exit(m.Run())
}

func TestSmallCachePassesTheChecks(t *testing.T) {
	for _, partitioned := range []bool{false, true} {
		t.Run(fmt.Sprint("partitioned=", partitioned), func(t *testing.T) {
			r, err := measure(6000, partitioned)
			if err != nil {
				t.Fatal(err)
			}
			if min(r.heap, r.charged) < int64(len(name)) {
				t.Errorf("an entry takes %d bytes, and is charged %d; want at least its value", r.heap, r.charged)
			}
			for _, l := range []Longest{r.restart, r.invalidation} {
				if min(l.Get, l.Set, l.Miss) == 0 {
					t.Errorf("longest calls = %v, want a time for each probe", l)
				}
			}
		})
	}
}
