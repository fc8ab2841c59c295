package demo

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/subprocess"
)

const (
	// pollInterval is how often the demo checks whether the nodes have converged.
	pollInterval = 10 * time.Millisecond
	// checkTimeout is how long a condition may take to become true. Only a bug should exceed it.
	checkTimeout = time.Minute
)

// bootstrap starts the nodes.
func (d *demo) bootstrap() {
	fmt.Fprintln(d.out, "Three processes start on this machine. ✓ marks a passed check.")
	addrs, err := subprocess.FreeAddrs(3)
	if err != nil {
		d.abort("%v", err)
	}
	for i, addr := range addrs {
		p := &process{name: fmt.Sprintf("node %d", i+1), args: append([]string{NodeCommand, addr}, addrs...)}
		d.start(p)
		d.nodes = append(d.nodes, p)
		fmt.Fprintf(d.out, "   %s  %s  process %d\n", p.name, addr, p.Cmd.Process.Pid)
	}
	d.waitReady()
}

func (d *demo) start(p *process) {
	if err := p.start(); err != nil {
		d.abort("Starting %s: %v", p.name, err)
	}
}

// waitReady waits until the nodes have applied all previously acknowledged writes.
func (d *demo) waitReady() {
	for _, p := range d.nodes {
		d.call(p, "Ready", 0, new(int))
	}
}

// leader waits until the nodes agree that one of them is the leader, and returns it.
func (d *demo) leader(nodes []*process) *process {
	for {
		var leader *process
		reportedLeaders := make(map[string]bool)
		for _, p := range nodes {
			s := d.stats(p)
			reportedLeaders[s.Leader] = true
			if s.Leader == s.NodeID {
				leader = p
			}
		}
		if leader != nil && len(reportedLeaders) == 1 {
			return leader
		}
		time.Sleep(pollInterval)
	}
}

func (d *demo) stats(p *process) (s imdgo.Stats) {
	d.call(p, "Stats", 0, &s)
	return s
}

// replicate writes on one node and reads on all of them.
func (d *demo) replicate() {
	var latency [500]time.Duration
	writer := d.nodes[0]
	fmt.Fprintf(d.out, "\n2. %s writes %d entries. Every node reads them from its own memory.\n",
		writer.name, len(latency))
	for i := range latency {
		latency[i] = d.write(writer)
	}
	readLatency := d.verify()
	slices.Sort(latency[:])
	fmt.Fprintf(d.out, "   The median write took %v, and the average read %v.\n",
		roundDuration(latency[len(latency)/2]),
		roundDuration(readLatency))
}

// write increments a new counter, and returns the latency.
func (d *demo) write(p *process) (latency time.Duration) {
	d.call(p, "Increment", keyOf(d.writes.Add(1)), &latency)
	d.acked.Add(1)
	return latency
}

func keyOf(number int64) string { return fmt.Sprint("key ", number) }

func valueOf(key string) string { return "value of " + key }

// verify checks that every node holds every counter of write, and that none was incremented twice. It returns the
// average read latency.
func (d *demo) verify() (readLatency time.Duration) {
	keys := make([]string, d.writes.Load())
	for i := range keys {
		keys[i] = keyOf(int64(i + 1))
	}
	d.waitReady()
	minFound := len(keys)
	applied := 0
	for _, p := range d.nodes {
		var read ReadResult
		d.call(p, "Read", keys, &read)
		readLatency = read.GetLatency
		found, sum := 0, 0
		for _, count := range read.Counts {
			found += min(count, 1)
			sum += count
		}
		minFound = min(minFound, found)
		applied = max(applied, sum)
	}
	d.check(minFound == len(keys), "%d of %d acknowledged writes are on all nodes.", minFound, len(keys))
	d.check(applied == len(keys), "The cluster applied %d writes, each exactly once.", applied)
	return readLatency
}

// failOver kills and restarts the leader while the other nodes write.
func (d *demo) failOver() {
	const phase = 500 * time.Millisecond // long enough for a few sparkline columns
	victim := d.leader(d.nodes)
	others := slices.DeleteFunc(slices.Clone(d.nodes), func(p *process) bool { return p == victim })
	fmt.Fprintf(d.out, "\n3. The leader, %s, is killed with SIGKILL while %s and %s write.\n", victim.name,
		others[0].name, others[1].name)

	var stop atomic.Bool
	var writers sync.WaitGroup
	for _, p := range others {
		writers.Go(func() {
			for !stop.Load() {
				d.write(p)
				time.Sleep(5 * time.Millisecond)
			}
		})
	}
	before := d.acked.Load()
	peak := int64(1)
	rate := func() float64 { // writes since the last column, relative to the peak
		n := d.acked.Load() - before
		before += n
		peak = max(peak, n)
		return float64(n) / float64(peak)
	}

	d.draw("writes", rate, func() { time.Sleep(phase) })
	victim.Kill()
	start := time.Now()
	var outage time.Duration
	d.draw(victim.name+" is dead", rate, func() {
		d.write(others[0])
		outage = time.Since(start)
		time.Sleep(phase)
	})
	d.check(true, "%s is the new leader. The first write after the kill took %v.",
		d.leader(others).name, roundDuration(outage))

	start = time.Now()
	d.start(victim)
	d.draw(victim.name+" is back", rate, func() {
		d.call(victim, "Ready", 0, new(int))
		outage = time.Since(start)
		time.Sleep(phase)
	})
	stop.Store(true)
	writers.Wait()
	d.check(true, "%s restarted empty, and caught up within %v.", victim.name, roundDuration(outage))
	d.verify()
}

// expire writes an entry with a TTL and waits until no node returns it.
func (d *demo) expire() {
	const key = "session"
	fmt.Fprintln(d.out, "\n4. An entry with a TTL expires on all nodes.")
	countHits := func() (n int) {
		for _, p := range d.nodes {
			var found bool
			d.call(p, "Has", key, &found)
			if found {
				n++
			}
		}
		return n
	}
	var start time.Time
	for ttl := time.Second; ; ttl *= 2 {
		start = time.Now()
		d.call(d.nodes[0], "Set", Write{Key: key, Value: "Ada", TTL: ttl}, new(time.Duration))
		d.waitReady()
		// A busy machine may stall until the entry has expired. In that case, retry with a longer TTL.
		if n := countHits(); n == len(d.nodes) || time.Since(start) < ttl/2 {
			d.check(n == len(d.nodes), "%d of %d nodes return the entry, which has a TTL of %v.", n, len(d.nodes), ttl)
			break
		}
	}
	var nodesWithKey atomic.Int64
	nodesWithKey.Store(int64(len(d.nodes)))
	d.draw("nodes with key", func() float64 { return float64(nodesWithKey.Load()) / float64(len(d.nodes)) }, func() {
		for nodesWithKey.Load() > 0 && time.Since(start) < checkTimeout {
			nodesWithKey.Store(int64(countHits()))
			time.Sleep(pollInterval)
		}
	})
	d.check(nodesWithKey.Load() == 0, "%v after the write, no node returns the entry.",
		roundDuration(time.Since(start)))
}

// fill writes twice as much as the memory budget.
func (d *demo) fill() {
	const size, callers = 16 << 10, 12
	const count = 2 * memoryBudget / size
	fmt.Fprintf(d.out, "\n5. The nodes write %d MiB. Each has a memory budget of %d MiB.\n", size*count>>20,
		memoryBudget>>20)
	var next, used atomic.Int64
	var mu sync.Mutex // guards overBudget and peak
	overBudget := 0
	peak := int64(0)
	write := func(p *process, number int64) {
		d.call(p, "Set", Write{Key: fmt.Sprint("large ", number), Value: strings.Repeat("x", size)}, new(time.Duration))
		s := d.stats(p)
		used.Store(s.UsedBytes)
		mu.Lock()
		defer mu.Unlock()
		peak = max(peak, s.UsedBytes)
		if s.UsedBytes > min(s.BudgetBytes, memoryBudget) {
			overBudget++
		}
	}
	d.draw("memory in use", func() float64 { return float64(used.Load()) / memoryBudget }, func() {
		var writers sync.WaitGroup
		for i := range callers {
			writers.Go(func() {
				for number := next.Add(1); number <= count; number = next.Add(1) {
					write(d.nodes[i%len(d.nodes)], number)
				}
			})
		}
		writers.Wait()
	})
	d.check(overBudget == 0, "%d of %d measurements were over the budget. The maximum was %.1f MiB.", overBudget, count,
		float64(peak)/(1<<20))
	d.compare(1 + int(d.writes.Load()) + count) // the first entry is the price
}

// compare compares the nodes' state hashes. written is the number of entries written so far.
func (d *demo) compare(written int) {
	d.waitReady()
	indexes := make(map[uint64]bool)
	hashes := make(map[uint64]bool)
	start := time.Now()
	for len(indexes) != 1 && time.Since(start) < checkTimeout {
		clear(indexes)
		clear(hashes)
		for _, p := range d.nodes {
			var s State
			d.call(p, "StateHash", 0, &s)
			indexes[s.Index] = true
			hashes[s.Hash] = true
		}
		time.Sleep(pollInterval)
	}
	remaining := d.stats(d.nodes[0]).Entries
	d.check(len(indexes) == 1 && len(hashes) == 1, "All nodes evicted %d entries and kept the same %d: their "+
		"state hashes match.", written-remaining, remaining)
}

// roundDuration rounds d to three significant digits.
func roundDuration(d time.Duration) time.Duration {
	unit := time.Duration(1)
	for d/unit >= 1000 {
		unit *= 10
	}
	return d.Round(unit)
}
