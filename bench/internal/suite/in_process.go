package suite

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/inelpandzic/imdgo/bench/internal/local"
	"github.com/inelpandzic/imdgo/bench/internal/report"
	"github.com/inelpandzic/imdgo/internal/subprocess"
)

// caseLocal is the case that reads a few hundred keys from an in-process cache. As with productCases, the full
// case name ends with the number of CPUs, as in local/2.
const caseLocal = "local"

// productCases are the workloads that call a cache of many values in one process.
var productCases = []struct {
	name  string
	small bool // the cache has a fiftieth of Options.Products
	args  local.ProductArgs
}{
	{"zipf/small", true, local.ProductArgs{Budget: local.Default}},
	{"zipf/load", true, local.ProductArgs{Budget: local.Default, Call: local.LoadHit}},
	{"zipf/full", false, local.ProductArgs{}},
	{"uniform/full", false, local.ProductArgs{Uniform: true}},
	{"uniform/partial", false, local.ProductArgs{Uniform: true, Budget: local.Partial}},
	{"single/set", true, local.ProductArgs{Budget: local.Default, Call: local.Set}},
	{"single/miss", true, local.ProductArgs{Call: local.LoadMiss}},
}

// CaseHeap measures the memory per entry of an in-process cache.
const CaseHeap = "heap"

// procs lists the numbers of CPUs with which reads are measured.
var procs = []int{1, 2}

// localStages returns the stages for in-process caches.
func (r *Run) localStages() (stages []stage) {
	if r.selected(caseLocal) {
		// Read stages run all their rounds internally, so that their processes need not be restarted.
		stages = append(stages, stage{caseLocal, "reads of 512 hot entries, decoded structs", 1, r.hotReads})
	}
	for _, c := range productCases {
		c.args.Products = r.options.Products
		if c.small {
			c.args.Products /= 50
		}
		if r.selected(c.name) {
			stages = append(stages, stage{c.name, report.CallLabels[c.name], 1, r.productReads(c.name, c.args)})
		}
	}
	if r.selected(CaseHeap) {
		stages = append(stages, stage{CaseHeap, "memory of an entry of 16 + 100 bytes in one process", 1, r.localHeap})
	}
	return stages
}

// cacheProcess is a child that hosts one kind of cache.
type cacheProcess struct {
	kind string
	*subprocess.Process
}

func (r *Run) hotReads(ctx context.Context, _ int) error {
	caches := slices.DeleteFunc(slices.Clone(r.options.Caches), func(kind string) bool {
		_, isLocal := local.Find(baseName(kind))
		return !isLocal
	})
	return r.localReads(ctx, caseLocal, caches, "Open", func(kind string) any { return kind })
}

// productCaches returns the selected caches that run the product workloads.
func (r *Run) productCaches() []string {
	return slices.DeleteFunc(slices.Clone(r.options.Caches),
		func(kind string) bool { return !local.RunsProducts(baseName(kind)) })
}

func (r *Run) productReads(name string, args local.ProductArgs) func(context.Context, int) error {
	return func(ctx context.Context, _ int) error {
		return r.localReads(ctx, name, r.productCaches(), "OpenProducts", func(kind string) any {
			args.Kind = kind
			return args
		})
	}
}

// localReads opens each kind of cache in its own process with the given method, and then measures
// them in alternating rounds.
func (r *Run) localReads(ctx context.Context, workload string, kinds []string, method string,
	args func(kind string) any) error {
	var children []cacheProcess
	defer func() {
		for _, c := range children {
			c.Stop(stopTimeout)
		}
	}()
	for _, kind := range kinds {
		p, err := subprocess.Start(r.command(cacheRole, kind))
		if err != nil {
			return err
		}
		children = append(children, cacheProcess{kind, p})
	}
	filling, fillCtx := errgroup.WithContext(ctx) // together, because a fill is not timed
	for _, c := range children {
		request := args(baseName(c.kind))
		filling.Go(func() error {
			_, err := call[none](fillCtx, c.Process, method, request)
			return err
		})
	}
	stop := r.keepReporting("  filling")
	err := filling.Wait()
	stop()
	if err != nil {
		return err
	}
	for round := range r.options.Rounds {
		for _, n := range procs {
			for _, c := range rotated(children, round) {
				if err := r.localRead(ctx, workload, c, n, round); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

func (r *Run) localRead(ctx context.Context, workload string, c cacheProcess, n, round int) error {
	args := local.ReadsArgs{Procs: n, For: r.options.Duration}
	reads, err := call[local.Reads](ctx, c.Process, "Reads", args)
	if err != nil {
		return err
	}
	name := fmt.Sprintf("%s/%d", workload, n)
	r.report.Add(name, c.kind, report.Time, reads.Nanoseconds)
	r.report.Add(name, c.kind, report.Allocs, reads.Allocations)
	r.report.Add(name, c.kind, report.CollectorPerOp, reads.Collector)
	r.report.Add(name, c.kind, report.LiveHeap, float64(reads.Heap))
	r.progress("  %d  %d procs  %-21s %6.1f ns (collector %.1f), %.2f allocations, heap %d MiB", round+1, n, c.kind,
		reads.Nanoseconds, reads.Collector, reads.Allocations, reads.Heap>>20)
	return nil
}

// localHeap measures the memory per entry of each kind of cache, using a fresh process for each.
func (r *Run) localHeap(ctx context.Context, _ int) error {
	for _, kind := range r.options.Caches {
		if k, _ := local.Find(baseName(kind)); k.Bytes == nil {
			continue
		}
		if err := r.heapOf(ctx, kind); err != nil {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			r.note("%s, %s: %v", CaseHeap, kind, err)
		}
	}
	return nil
}

func (r *Run) heapOf(ctx context.Context, kind string) error {
	p, err := subprocess.Start(r.command(cacheRole, kind))
	if err != nil {
		return err
	}
	defer p.Kill()
	n := float64(r.options.Entries)
	if n < 1 {
		return errors.New("no entries to measure")
	}
	stop := r.keepReporting("  filling " + kind)
	f, err := call[local.FillResult](ctx, p, "Fill", local.FillArgs{
		Kind:    baseName(kind),
		Entries: int(r.options.Entries),
	})
	stop()
	if err != nil {
		return err
	}
	r.report.Add(CaseHeap, kind, report.HeapBytes, float64(f.Heap)/n)
	r.report.Add(CaseHeap, kind, report.RSSBytes, float64(f.RSS)/n)
	r.report.Add(CaseHeap, kind, report.LogBytes, float64(f.Log)/n)
	r.progress("  %-21s heap %.0f (of which log %.0f), resident %.0f bytes per entry", kind, float64(f.Heap)/n,
		float64(f.Log)/n, float64(f.RSS)/n)
	return nil
}
