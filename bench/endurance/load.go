package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo"
)

const (
	tick     = 10 * time.Millisecond // the calls of one tick are due together
	drift    = 20                    // keys per second that become the most popular one
	meanSize = 2 << 10               // approximate memory of an entry, in bytes
)

// The classes of calls, whose latencies are reported separately.
const (
	localRead = iota
	blockingRead
	write
	classes
)

var classNames = [classes]string{"Get", "GetOrLoad and partitioned Get", "Set and invalidations"}

// An item is determined by its key, so any reader can check it.
type item struct {
	ID          int64
	Name        string
	Prices      []int64
	Description string // 64 bytes to 8 KiB
}

var text = strings.Repeat("Sturdy, light and easy to clean. ", 300)

func itemOf(key int64) item {
	random := rand.New(rand.NewPCG(uint64(key), 0))
	size := 64 << random.IntN(7)
	description := text[random.IntN(100):][:size+random.IntN(size)]
	return item{key, "item " + strconv.FormatInt(key, 10), []int64{random.Int64N(1e5), key}, description}
}

func loadItem(_ context.Context, key int64) (item, error) { return itemOf(key), nil }

func tagOf(key int64) string { return "group/" + strconv.FormatInt(key/8, 10) }

var (
	errMiss       = errors.New("miss")
	errWrongValue = errors.New("wrong value")
)

type operation struct {
	name    string
	percent int
	class   int
	call    func(key int64) (item, error)
}

// mix returns 100 operations, in which each occurs according to its share of the calls.
func (n *node) mix() (mix []operation) {
	ctx := context.Background()
	get := func(m *imdgo.Map[int64, item]) func(int64) (item, error) {
		return func(key int64) (item, error) {
			value, found := m.Get(key)
			if !found {
				return value, errMiss
			}
			return value, nil
		}
	}
	set := func(set func(context.Context, int64, item, ...imdgo.WriteOption) error) func(int64) (item, error) {
		return func(key int64) (item, error) {
			return item{}, set(ctx, key, itemOf(key), imdgo.TTL(time.Second+rand.N(10*time.Minute)))
		}
	}
	for _, op := range []operation{
		{"Get", 40, localRead, get(n.products)},
		{"Get", 25, localRead, get(n.sessions)},
		{"GetOrLoad", 18, blockingRead, func(key int64) (item, error) {
			return n.products.GetOrLoad(ctx, key, loadItem)
		}},
		{"partitioned GetOrLoad", 4, blockingRead, func(key int64) (item, error) {
			return n.carts.GetOrLoad(ctx, key, loadItem)
		}},
		{"partitioned Get", 5, blockingRead, func(key int64) (item, error) {
			value, err := n.carts.Get(ctx, key)
			if errors.Is(err, imdgo.ErrNotFound) {
				return value, errMiss
			}
			return value, err
		}},
		{"Set", 3, write, set(n.sessions.Set)},
		{"partitioned Set", 2, write, set(n.carts.Set)},
		{"Invalidate", 1, write, func(key int64) (item, error) { return item{}, n.products.Invalidate(ctx, key) }},
		{"partitioned Invalidate", 1, write, func(key int64) (item, error) {
			return item{}, n.carts.Invalidate(ctx, key)
		}},
		{"InvalidateTags", 1, write, func(key int64) (item, error) {
			return item{}, n.cache.InvalidateTags(ctx, tagOf(key))
		}},
	} {
		for range op.percent {
			mix = append(mix, op)
		}
	}
	return mix
}

// generate starts calls at a fixed rate, however long earlier ones take, until n.stopping is closed. The keys of each
// map have a Zipf distribution, and would fill four budgets.
func (n *node) generate() {
	mix := n.mix()
	ranks := rand.NewZipf(rand.New(rand.NewPCG(rand.Uint64(), 0)), 1.01, 10, uint64(4*n.Budget/meanSize))
	for due := time.Now(); ; due = due.Add(tick) {
		select {
		case <-n.stopping:
			return
		case <-time.After(time.Until(due)):
		}
		newest := int64(due.Sub(n.Epoch).Seconds() * drift)
		for range n.Rate / int(time.Second/tick) {
			op := mix[rand.N(len(mix))]
			key := newest - int64(ranks.Uint64())
			if op.class == localRead {
				n.call(op, key, time.Now()) // it cannot block, and the timer's delay would dwarf it
			} else {
				n.calls.Go(func() { n.call(op, key, due) })
			}
		}
	}
}

// call runs an operation, checks its result, and records the time since start.
func (n *node) call(op operation, key int64, start time.Time) {
	value, err := op.call(key)
	latency := time.Since(start)
	hasValue := err == nil && op.class != write
	if hasValue && !reflect.DeepEqual(value, itemOf(key)) {
		err = fmt.Errorf("%w for key %d: %q", errWrongValue, key, value.Name)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.next.Latencies[op.class] = append(n.next.Latencies[op.class], latency)
	if err == nil || err == errMiss {
		return
	}
	kind := op.name + ": " + kindOf(err).Error()
	n.next.Errors[kind]++
	if n.next.Errors[kind] == 1 {
		log.Printf("%s: %v", op.name, err)
	}
}

// kindOf returns err without the details of its call.
func kindOf(err error) error {
	for _, kind := range []error{errWrongValue, imdgo.ErrUnknownOutcome, imdgo.ErrNoLeader, imdgo.ErrTimeout} {
		if errors.Is(err, kind) {
			return kind
		}
	}
	return errors.New("other error")
}
