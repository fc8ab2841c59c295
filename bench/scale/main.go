// Command scale prints how the costs of a cache grow with its entries:
//
//	go run ./scale                                    # 100,000 entries
//	go run ./scale -entries 100000,1000000,4000000    # needs about 8 GiB
//	go run ./scale -entries 1000000 -partitioned
//
// Three processes fill a map with structs of a number and 40 bytes of text. Each entry has one of two tags. The
// instances restart one at a time, and then one of them invalidates a tag, and so half of the entries. The budget is
// 1 KiB per entry, and at least 64 MiB, so nothing is evicted. Each size runs once.
//
//   - A join lasts from the start of a process until it is ready. The table shows the longest of the three.
//   - Bytes per entry are the growth of the live heap and of Stats.UsedBytes during the fill, for one copy of an entry.
//     Both include the Raft log.
//   - The longest calls are those of the instances that are ready. Each repeats a Get in the large map, and a Set and a
//     miss of GetOrLoad in a small one, with pauses of 10 ms. So a shorter stall can go unnoticed.
//   - The invalidation lasts from the call until the entries are freed, so that Len counts them on no instance.
//
// As soon as InvalidateTags returns, every instance reads 1,000 of the tag's keys, and the command fails if it finds
// one. It also fails if a call does, or if an entry is lost in the restart or the invalidation.
//
// With -partitioned, both maps are partitioned. An invalidation then does not wait for the other instances, so they
// read those keys with Linearizable.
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
