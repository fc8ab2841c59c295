package fsm

import (
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// read reads a key as Get does, with the version of its value as the decoded form.
func read(table *Table, key string) store.Found {
	found := table.Find(sessions.Type, key)
	if found.Value != nil && found.Decoded == nil && table.Admits(found.Entry, true) {
		admit(table, found.Entry, found.Value, found.Value.Version(), 1)
	}
	return found
}

// A race is a machine whose readers run beside its writer.
type race struct {
	*replica
	table *Table
	keys  []string
	// floors holds the lowest version of each key that a read may still return. The writer raises it after it has
	// applied a change.
	floors   []atomic.Uint64
	sequence uint64
}

func (r *race) applyOps(now int64, ops ...op) {
	r.apply(now, nil, batchOf(1, r.sequence+1, r.sequence+1, now, ops...))
	r.sequence += uint64(len(ops))
}

// raiseFloors publishes the applied state of the keys from first to last.
func (r *race) raiseFloors(first, last int) {
	for i := first; i <= last; i++ {
		floor := r.state.version + 1
		if e := r.table.current.Load().find([]byte(r.keys[i])); e != nil {
			floor = e.Value().Version()
		}
		r.floors[i].Store(floor)
	}
}

func (r *race) check(i int) error {
	floor := r.floors[i].Load()
	switch found := read(r.table, r.keys[i]); {
	case found.Value == nil:
	case found.Entry.Key() != r.keys[i] || found.Value.Version() < floor:
		return fmt.Errorf("a read of %s returned version %d of %s, want at least %d", r.keys[i],
			found.Value.Version(), found.Entry.Key(), floor)
	case found.Decoded != nil && found.Decoded.Value != found.Value.Version():
		return fmt.Errorf("version %d of %s was decoded as %v", found.Value.Version(), r.keys[i], found.Decoded.Value)
	}
	return nil
}

// fill writes and reads all keys, so that the read table grows and splits.
func (r *race) fill(now int64) {
	var ops []op
	for i, key := range r.keys {
		ops = append(ops, set(key, "v", explicitTTL(int64(i%2)*second)))
	}
	r.applyOps(now, ops...)
	for _, key := range r.keys {
		read(r.table, key)
	}
}

// Readers race with writes, expiry, Clear, resizes and the installation of a snapshot. No read returns a removed
// or older value after the machine has applied the change.
func TestReadTableWithConcurrentChanges(t *testing.T) {
	testtier.Standard(t)
	const keys = 3000 // enough for several segments
	r := &race{replica: newReplica(t), floors: make([]atomic.Uint64, keys)}
	for i := range keys {
		r.keys = append(r.keys, fmt.Sprint(i))
	}
	r.table = r.Table(sessions.Name)
	r.applyOps(0, clearMap())
	const hotKeys = 20
	var stopped atomic.Bool
	var readers sync.WaitGroup
	defer readers.Wait()
	defer stopped.Store(true)
	for seed := range uint64(3) {
		readers.Go(func() {
			random := rand.New(rand.NewPCG(seed, 0))
			for !stopped.Load() {
				for _, i := range []int{random.IntN(hotKeys), random.IntN(keys)} {
					if err := r.check(i); err != nil {
						t.Error(err)
						return
					}
				}
				if random.IntN(100) == 0 {
					runtime.Gosched()
				}
			}
		})
	}

	random, now := rand.New(rand.NewPCG(9, 9)), int64(0)
	for _, change := range []func(){
		func() { r.Balancer.SetLocalShare(keys * readSlotCost / 10) },
		func() {
			r.Balancer.SetLocalShare(math.MaxInt64)
			now += 2 * second
			r.apply(now, &command.Decisions{Expire: math.MaxInt32})
		},
		func() { r.applyOps(now, clearMap()) },
		func() { // the leader has applied more
			leader, err := restoreMachine(snapshotOf(t, r.Machine))
			must(t, err)
			batch := batchOf(2, 1, 1, now, del(r.keys[:keys/2]...), set(r.keys[keys-1], "w", noTTL))
			leader.onResults = r.onResults
			must(t, leader.Apply(r.Index()+1, entryOf(now, 0, nil, batch)))
			r.Adopt(builderOf(leader))
		},
	} {
		r.fill(now)
		for range 300 {
			i := random.IntN(hotKeys)
			writes := []op{set(r.keys[i], "w", noTTL), del(r.keys[i]), setTTL(r.keys[i], hour)}
			r.applyOps(now, writes[random.IntN(len(writes))])
			r.raiseFloors(i, i)
			must(t, r.check(i))
		}
		change()
		r.raiseFloors(0, keys-1)
		for i := range keys {
			must(t, r.check(i))
		}
	}
}

func TestReadDoesNotLockTheMachine(t *testing.T) {
	r := newReplica(t)
	r.do(0, set("k", "v", noTTL))
	table := r.Table(sessions.Name)
	r.mu.Lock()
	defer r.mu.Unlock()
	read(table, "k")
	if read(table, "k").Decoded == nil {
		t.Error("the second read has no decoded value")
	}
}
