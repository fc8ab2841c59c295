// Command scale prints how the costs of a cache grow with its entries. Three processes fill a map, restart one at a
// time, and invalidate a tag on half of the entries. It fails on an old value, a lost entry or a failed call. See
// docs/benchmarks.md.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/inelpandzic/imdgo/bench/internal/report"
	"github.com/inelpandzic/imdgo/internal/subprocess"
)

const instances = 3

const header = "| entries | join | heap per entry | charged to the budget | of which log | " +
	"rolling restart: longest `Get` | `Set` | miss | invalidation: longest `Get` | `Set` | miss | freed after |\n" +
	"|---|---|---|---|---|---|---|---|---|---|---|---|"

func main() {
	serveIfChild()
	list := flag.String("entries", "100000", "comma-separated `numbers` of entries; a million need about 2 GiB")
	partitioned := flag.Bool("partitioned", false, "use partitioned maps")
	flag.Parse()
	log.SetFlags(log.Ltime)
	var sizes []int
	for field := range strings.SplitSeq(*list, ",") {
		entries, err := strconv.Atoi(field)
		if err != nil || entries < 2 {
			log.Fatalf("-entries: %q is not a number of at least 2", field)
		}
		sizes = append(sizes, entries)
	}
	fmt.Println(header)
	for _, entries := range sizes {
		r, err := measure(entries, *partitioned)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("| %s | %s | %d B | %d B | %d B | %s | %s | %s |\n", report.Count(float64(entries)), format(r.join),
			r.heap, r.charged, r.log, r.restart, r.invalidation, format(r.freed))
	}
}

func format(d time.Duration) string { return report.Duration(float64(d)) }

// A result is one row of the table.
type result struct {
	heap, charged, log    int64 // bytes per copy of an entry
	join, freed           time.Duration
	restart, invalidation Longest
}

// A cluster runs the instances for one row.
type cluster struct {
	config    Config
	processes [instances]*subprocess.Process
	result    result
}

func measure(entries int, partitioned bool) (result, error) {
	members, err := subprocess.FreeAddrs(instances)
	if err != nil {
		return result{}, err
	}
	c := &cluster{config: Config{Entries: entries, Partitioned: partitioned, Members: members}}
	defer c.kill()
	steps := []struct {
		name string
		run  func() error
	}{
		{"starting", func() error { return each(c.start) }},
		{"filling", c.fill},
		{"restarting", c.restart},
		{"checking all entries", func() error { return c.callAll("CheckEntries", false) }},
		{"invalidating", c.invalidate},
		{"checking the other half", func() error { return c.callAll("CheckEntries", true) }},
	}
	for _, step := range steps {
		log.Printf("%d entries: %s", entries, step.name)
		if err := step.run(); err != nil {
			return result{}, fmt.Errorf("%s: %w", step.name, err)
		}
	}
	return c.result, nil
}

// start starts instance i, and waits until it is ready.
func (c *cluster) start(i int) (err error) {
	cmd := subprocess.Command([]string{childEnv + "=1"})
	cmd.Stderr = os.Stderr
	c.processes[i], err = subprocess.Start(cmd)
	if err != nil {
		return err
	}
	config := c.config
	config.Index = i
	return c.call(i, "Start", config, nil)
}

func (c *cluster) kill() {
	for _, p := range c.processes {
		if p != nil {
			p.Kill()
		}
	}
}

func (c *cluster) fill() error {
	before, err := c.memory()
	if err != nil {
		return err
	}
	if err := c.callAll("Fill", none{}); err != nil {
		return err
	}
	after, err := c.memory()
	if err != nil {
		return err
	}
	c.result.heap = (after.Heap - before.Heap) / after.Entries
	c.result.charged = (after.Charged - before.Charged) / after.Entries
	c.result.log = (after.Log - before.Log) / after.Entries
	return nil
}

// memory returns the sum over all instances.
func (c *cluster) memory() (sum Memory, err error) {
	for i := range instances {
		var m Memory
		if err := c.call(i, "Memory", none{}, &m); err != nil {
			return Memory{}, err
		}
		sum = Memory{sum.Entries + m.Entries, sum.Heap + m.Heap, sum.Charged + m.Charged, sum.Log + m.Log}
	}
	return sum, nil
}

// restart replaces one instance at a time, while the others serve.
func (c *cluster) restart() error {
	if err := c.callAll("StartProbes", none{}); err != nil {
		return err
	}
	for i := range instances {
		if err := c.stopProbes(&c.result.restart, i); err != nil {
			return err
		}
		if err := c.call(i, "Close", none{}, nil); err != nil {
			return err
		}
		c.processes[i].Kill()
		start := time.Now()
		if err := c.start(i); err != nil {
			return err
		}
		join := time.Since(start)
		log.Printf("instance %d joined in %s", i, format(join))
		c.result.join = max(c.result.join, join)
		if err := c.call(i, "StartProbes", none{}, nil); err != nil {
			return err
		}
	}
	return c.stopProbes(&c.result.restart, 0, 1, 2)
}

func (c *cluster) invalidate() error {
	if err := c.callAll("StartProbes", none{}); err != nil {
		return err
	}
	start := time.Now()
	if err := c.call(invalidator, "Invalidate", none{}, nil); err != nil {
		return err
	}
	returned := time.Since(start)
	// The sample runs concurrently, so that its round trips do not count as time to free the entries.
	var sample errgroup.Group
	sample.Go(func() error { return c.callAll("CheckInvalidated", none{}) })
	log.Printf("InvalidateTags returned after %s", format(returned))
	err := c.callAll("WaitFreed", none{})
	c.result.freed = time.Since(start)
	return errors.Join(sample.Wait(), err, c.stopProbes(&c.result.invalidation, 0, 1, 2))
}

// stopProbes stops the probes of the given instances, and merges their results into total.
func (c *cluster) stopProbes(total *Longest, indexes ...int) error {
	for _, i := range indexes {
		var l Longest
		if err := c.call(i, "StopProbes", none{}, &l); err != nil {
			return err
		}
		*total = Longest{max(total.Get, l.Get), max(total.Set, l.Set), max(total.Miss, l.Miss)}
	}
	return nil
}

// call calls a method of instance i. It waits longer than the instance does, whose error says more.
func (c *cluster) call(i int, method string, args, reply any) error {
	ctx, cancel := context.WithTimeout(context.Background(), c.config.timeout()+10*time.Second)
	defer cancel()
	if err := c.processes[i].Call(ctx, method, args, reply); err != nil {
		return fmt.Errorf("instance %d: %s: %w", i, method, err)
	}
	return nil
}

func (c *cluster) callAll(method string, args any) error {
	return each(func(i int) error { return c.call(i, method, args, nil) })
}

// each calls f for all instances concurrently.
func each(f func(i int) error) error {
	var group errgroup.Group
	for i := range instances {
		group.Go(func() error { return f(i) })
	}
	return group.Wait()
}
