package main

import (
	"bytes"
	"context"
	"log/slog"
	"math/rand"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/inelpandzic/imdgo/test/system/chaos/histories"
	"github.com/inelpandzic/imdgo/test/system/chaos/workload"
)

// runHistory runs a history in fake time.
func runHistory(t *testing.T, seed uint64, o options) (r report) {
	//nolint:staticcheck // SA1019: Raft draws its timeouts from this source, and a seed should repeat the run
	rand.Seed(int64(seed))
	dir, err := os.MkdirTemp("", "imdgo-chaos-")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	var log bytes.Buffer
	cfg := histories.Config{
		Seed:      seed,
		Only:      o.events,
		Workloads: historyWorkloads(seed, o),
		Script:    o.faults,
		Dir:       dir,
		Log:       slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}),
	}
	var h histories.Result
	var check func(*histories.Result)
	synctest.Test(t, func(*testing.T) { h, check = histories.Run(cfg) })
	check(&h)
	r = report{
		Seed:        seed,
		Calls:       h.Calls,
		Faults:      h.Kinds,
		Events:      h.Events,
		Partitioned: h.Partitioned,
		Unchecked:   h.Unchecked,
		Judged:      h.Judged,
		Violation:   h.Violation,
		Known:       h.Known,
		Trace:       h.Trace,
	}
	if r.Violation != nil {
		r.NodeLog = log.Bytes()
	}
	return r
}

// historyWorkloads returns the workloads of a history. One that commits to a database prolongs a history by a minute,
// so only every third has one, unless the user has selected the workloads.
func historyWorkloads(seed uint64, o options) []string {
	selected := strings.Split(o.workloads, ",")
	committers := slices.DeleteFunc(selected, func(name string) bool { return !workload.Commits(name) })
	if len(committers) == 0 || (o.workloads == allWorkloads && seed%3 != 0) {
		return histories.Workloads
	}
	return append(slices.Clone(histories.Workloads), committers[seed%uint64(len(committers))])
}

// shrinkHistory removes the events of a history that are not needed to reproduce its violation.
func shrinkHistory(ctx context.Context, program string, o options, v failedRun) failedRun {
	kind, _, _ := strings.Cut(v.Violation.Text, ":")
	for size := (len(v.Events) + 1) / 2; size > 0; size /= 2 {
		for first := 0; first < len(v.Events) && len(v.Events) > size && ctx.Err() == nil; {
			o := singleRun(o, v.Seed)
			o.events = slices.Delete(slices.Clone(v.Events), first, min(first+size, len(v.Events)))
			shorter := false
			runWorker(ctx, program, o, v.Seed, 1, func(r report) {
				if r.Violation != nil && r.Known == v.Known && strings.HasPrefix(r.Violation.Text, kind) {
					v = failedRun{o.reproCommand(v.Seed), r}
					shorter = true
				}
			})
			if !shorter {
				first += size
			}
		}
	}
	return v
}
