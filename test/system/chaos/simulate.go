package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"math/rand"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/inelpandzic/imdgo/test/system/chaos/simulated"
	"github.com/inelpandzic/imdgo/test/system/chaos/workload"
)

// simulate runs consecutive seeds, writes their reports to standard output, and exits. Before each run, it
// writes a report with only the seed, in case the run crashes the process.
//
// Fake time needs a *testing.T, so all runs form one test.
func simulate(o options) {
	out := json.NewEncoder(os.Stdout)
	runs := func(t *testing.T) {
		for seed, n := o.seed, 0; o.count == 0 || n < o.count; seed, n = seed+o.step, n+1 {
			if err := out.Encode(report{Seed: seed}); err != nil {
				t.Fatal(err)
			}
			var r report
			if o.place == history {
				r = runHistory(t, seed, o)
			} else {
				p := newPlan(seed, strings.Split(o.workloads, ","))
				p.FaultFilter = o.faults
				r = simulateOnce(t, p)
			}
			if err := out.Encode(r); err != nil {
				t.Fatal(err)
			}
		}
	}
	os.Args = os.Args[:1] // package testing parses them
	testing.Main(func(string, string) (bool, error) { return true, nil },
		[]testing.InternalTest{{Name: "simulation", F: runs}}, nil, nil)
}

// simulateOnce runs one plan in fake time.
func simulateOnce(t *testing.T, p plan) (r report) {
	//nolint:staticcheck // SA1019: Raft draws its timeouts from this source, and a seed should repeat the run
	rand.Seed(int64(p.Seed))
	var log bytes.Buffer
	cfg := simulated.Config{
		Nodes:     p.Nodes,
		Budget:    p.Budget,
		Latency:   p.Latency,
		Bandwidth: p.Bandwidth,
		Sync:      p.DiskLatency,
		Jumps:     p.Jumps,
		DataLoss:  p.DataLoss,
		Release:   p.releases(),
		Log:       slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}),
	}
	if p.Durable {
		var err error
		cfg.Dir, err = os.MkdirTemp("", "imdgo-chaos-")
		if err != nil {
			t.Fatal(err)
		}
		defer os.RemoveAll(cfg.Dir)
	}
	var check func(*report)
	synctest.Test(t, func(*testing.T) {
		c := simulated.Start(cfg)
		r, check = runPlan(c, p, true)
		if err := c.Close(); err != nil && r.Violation == nil {
			r.Violation = &workload.Violation{Text: fmt.Sprintf("closing the cluster: %v", err)}
		}
	})
	if r.Violation == nil {
		check(&r)
	}
	if r.Violation == nil {
		r.Log = nil
		return r
	}
	r.NodeLog = log.Bytes()
	return r
}
