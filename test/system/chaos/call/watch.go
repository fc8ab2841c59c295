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
func (c *Caller) watch(m *imdgo.Map[string, Value], req *Call, res *Result) error {
	stored, running := c.watchers.LoadOrStore(req.Value, &watcher{})
	w := stored.(*watcher)
	if !running {
		go w.run(m, req.Keys)
	}
	stall := make(chan struct{})
	defer close(stall)
	w.mu.Lock()
	w.stall = stall
	w.mu.Unlock()
	time.Sleep(req.Delay)
	w.mu.Lock()
	defer w.mu.Unlock()
	res.Batches = slices.Clone(w.batches[min(int(req.OldVersion), len(w.batches)):])
	res.Values = maps.Clone(w.mirror)
	return w.err
}

func (w *watcher) run(m *imdgo.Map[string, Value], keys []string) {
	for list, err := range m.Watch(context.Background(), keys...) {
		var batch Batch
		for _, c := range list {
			batch.Changes = append(batch.Changes, Change{c.Kind, c.Key, c.Value.N, uint64(c.Version)})
		}
		if len(list) == 0 && err == nil {
			batch.Values = map[string]int64{}
			for key, v := range m.All() {
				if len(keys) == 0 || slices.Contains(keys, key) {
					batch.Values[key] = v.N
				}
			}
		}
		if stall := w.add(batch, err); stall != nil {
			<-stall
		}
	}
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
