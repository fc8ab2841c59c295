package main

import (
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"strconv"
	"text/tabwriter"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
)

// A scenario replays a trace through imdgo's state machine, where entries have sizes and maps
// compete for one memory budget.
type scenario struct {
	name string
	// valueSize returns the length of the value of one of the trace's keys.
	valueSize func(key uint32) int
	// afterRequest, if not nil, runs after the i-th request of the trace.
	afterRequest func(n *node, i int)
}

const (
	tracedMap = "traced" // receives the requests of the trace
	otherMap  = "other"  // competes with tracedMap for memory

	defaultSize = 200
	minSize     = 16
	maxSize     = 16 << 10
)

var otherPopularity = newPopularity(.9, 20_000)

var scenarios = []scenario{
	// Values have 16 bytes to 16 KiB, log-uniformly and regardless of their popularity.
	{"sizes", mixedSize, nil},
	// Each request also writes a small entry to the same map, which is never read.
	{"sizes+scan", mixedSize, func(n *node, i int) { n.set(tracedMap, "scan"+strconv.Itoa(i), minSize) }},
	// Each request also writes an entry to a second map, which is never read.
	{"unread map", fixedSize, func(n *node, i int) { n.set(otherMap, strconv.Itoa(i), defaultSize) }},
	// Each request is followed by a Zipf request to a second map. The hits of both maps count.
	{"two maps", fixedSize, func(n *node, _ int) { n.request(otherMap, otherPopularity.draw(n.rng), defaultSize) }},
}

func fixedSize(uint32) int { return defaultSize }

// mixedSize derives a value size in [minSize, maxSize) from a hash of the key.
func mixedSize(key uint32) int {
	u := float64((&entry{key: ^key}).Hash()>>11) / (1 << 53)
	return int(minSize * math.Pow(maxSize/minSize, u))
}

// replay returns the hit ratio in percent. The memory budget holds the given number of entries of average size.
func (s scenario) replay(t *trace, policy command.Policy, entries int) (float64, error) {
	var total int64
	for key := range uint32(t.distinctKeys) {
		total += store.Cost(len(keyOf(key)), s.valueSize(key))
	}
	n := newNode(policy, total*int64(entries)/int64(t.distinctKeys))
	for i, key := range t.keys {
		n.request(tracedMap, key, s.valueSize(key))
		if s.afterRequest != nil {
			s.afterRequest(n, i)
		}
		if n.err != nil {
			return 0, n.err
		}
	}
	return 100 * float64(n.hits) / float64(n.requests), nil
}

// printScenarios prints the hit ratio of each trace in each scenario, averaged over the cache sizes.
func printScenarios(to io.Writer, traces []*trace, policy command.Policy, sizes []size) error {
	w := tabwriter.NewWriter(to, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprint(w, "hits in %\t")
	for _, s := range scenarios {
		fmt.Fprintf(w, "%s\t", s.name)
	}
	for _, t := range traces {
		fmt.Fprintf(w, "\n%s\t", t.name)
		for _, s := range scenarios {
			sum := 0.0
			for _, size := range sizes {
				percent, err := s.replay(t, policy, size.entriesFor(t))
				if err != nil {
					return fmt.Errorf("replaying %s in scenario %q: %w", t.name, s.name, err)
				}
				sum += percent
			}
			fmt.Fprintf(w, "%.2f\t", sum/float64(len(sizes)))
		}
	}
	fmt.Fprintln(w)
	return w.Flush()
}

// node drives a state machine without Raft. It applies each write as a separate log entry.
type node struct {
	state          *fsm.Machine
	rng            *rand.Rand
	hits, requests int
	err            error // the first error from applying a log entry

	sequence  uint64       // index of the last log entry, and sequence number of its operation
	code      command.Code // result of the last operation
	op, entry []byte       // buffers for the encoded operation and log entry
}

const timeoutMillis = 1000

var zeros [maxSize]byte

func newNode(policy command.Policy, budget int64) *node {
	n := &node{rng: newRand(7)}
	n.state = fsm.New(func(_, _ uint64, results []command.Result, _ int64) { n.code = results[0].Code })
	for _, name := range []string{tracedMap, otherMap} {
		n.op = command.AppendDeclare(nil, timeoutMillis, command.Target{Name: name},
			[]command.Option{{Field: command.FieldPolicy, Value: uint64(policy)}})
		n.apply(&command.Decisions{Limit: command.Budget{Member: "n1", Bytes: budget}})
	}
	return n
}

func keyOf(key uint32) string { return strconv.FormatUint(uint64(key), 10) }

// request reads a key, and writes it after a miss.
func (n *node) request(name string, key uint32, size int) {
	n.requests++
	table := n.state.Table(name)
	if e, v := table.Lookup(0, keyOf(key)); v != nil {
		table.MarkRead(e)
		n.hits++
		return
	}
	n.set(name, keyOf(key), size)
}

func (n *node) set(name, key string, size int) {
	n.op = command.AppendSet(n.op[:0], command.Set, timeoutMillis, command.Target{Name: name}, key, command.TTL{},
		zeros[:size], nil)

	for n.code = command.Retry; n.code == command.Retry && n.err == nil; {
		var d command.Decisions
		n.state.Planner.AddVictims(&d.Victims, int64(len(n.op)))
		n.apply(&d)
	}
}

func (n *node) apply(d *command.Decisions) {
	n.sequence++
	n.entry = command.AppendBatch(command.AppendLogEntry(n.entry[:0], 1, 0, d, 1),
		&command.Batch{Origin: 1, FirstPending: n.sequence, First: n.sequence, Base: 1, Count: 1, Ops: n.op})
	if n.err == nil {
		n.err = n.state.Apply(n.sequence, n.entry)
	}
}
