package call

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo"
)

// Batch is one list of changes that Watch yielded.
type Batch struct {
	Changes []Change
	// Values is set if Changes is empty. An empty batch tells a watcher to reread the map, and Values holds the
	// contents that it read.
	Values map[string]int64
	At     time.Time // when an empty batch arrived
	Resets Resets    // just after that
}

// Resets changes whenever something happens to a process that makes all its watchers reread their maps.
type Resets struct {
	NodeID           string
	Snapshots        int64 // the snapshot transfers to the process that have ended
	ClockCorrections int
}

func (c *Caller) resets() (r Resets, err error) {
	r.NodeID = c.cache.Stats().NodeID
	for _, e := range c.events("clock_corrected") {
		if e.NodeID == r.NodeID {
			r.ClockCorrections++
		}
	}
	r.Snapshots, err = c.snapshots()
	return r, err
}

// Change is a change of an entry.
type Change struct {
	Kind    imdgo.ChangeKind
	Key     string
	Value   int64
	Version uint64
}

// A watcher consumes Watch until the node closes. It applies the changes to its own copy of the map, the mirror.
type watcher struct {
	mu      sync.Mutex // guards the fields below
	batches []Batch
	mirror  map[string]int64
	stall   chan struct{} // if not nil, the watcher blocks after each batch until this is closed
	err     error
}

// watch serves a Watch call. req.Value selects the watcher, which is started on first use. watch stalls that
// watcher for req.Delay to simulate a slow consumer. It then returns the watcher's mirror and its batches,
// skipping the first req.OldVersion batches, which the client already has.
func (c *Caller) watch(m *imdgo.Map[string, Value], req *Call, res *Result) (err error) {
	stored, running := c.watchers.LoadOrStore(req.Value, &watcher{})
	w := stored.(*watcher)
	if !running {
		go w.run(c, m, req.Keys)
	}
	stall := make(chan struct{})
	defer close(stall)
	w.mu.Lock()
	w.stall = stall
	w.mu.Unlock()
	time.Sleep(req.Delay)
	res.Unreadable = c.cache.Readable() != nil
	res.Resets, err = c.resets()
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	res.Batches = slices.Clone(w.batches[min(int(req.OldVersion), len(w.batches)):])
	res.Values = maps.Clone(w.mirror)
	return w.err
}

func (w *watcher) run(c *Caller, m *imdgo.Map[string, Value], keys []string) {
	batches := m.Watch(context.Background())
	if len(keys) > 0 {
		batches = m.WatchKeys(context.Background(), keys...)
	}
	for list, err := range batches {
		var batch Batch
		for _, c := range list {
			batch.Changes = append(batch.Changes, Change{c.Kind, c.Key, c.Value.N, uint64(c.Version)})
		}
		if len(list) == 0 && err == nil {
			batch, err = c.reread(m, keys)
		}
		if stall := w.add(batch, err); stall != nil {
			<-stall
		}
	}
}

// reread handles an empty batch.
func (c *Caller) reread(m *imdgo.Map[string, Value], keys []string) (batch Batch, err error) {
	batch = Batch{Values: map[string]int64{}, At: time.Now()}
	for key, v := range m.All() {
		if len(keys) == 0 || slices.Contains(keys, key) {
			batch.Values[key] = v.N
		}
	}
	batch.Resets, err = c.resets()
	return batch, err
}

// add records a batch and applies it to the mirror. It returns w.stall.
func (w *watcher) add(batch Batch, err error) (stall chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.err = err
	if err != nil {
		return nil
	}
	w.batches = append(w.batches, batch)
	if len(batch.Changes) == 0 {
		w.mirror = maps.Clone(batch.Values)
	}
	for _, c := range batch.Changes {
		delete(w.mirror, c.Key)
		if c.Kind == imdgo.EntrySet {
			w.mirror[c.Key] = c.Value
		}
	}
	return w.stall
}
