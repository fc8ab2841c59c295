package fsm

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/inelpandzic/imdgo/internal/store"
	"github.com/inelpandzic/imdgo/internal/testutil/footprint"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// While a view is written, the heap size matches the accounted bytes: the entries, plus the
// retained entries that were overwritten, deleted or cleared. This holds at every moment, also
// right after the writer has read some entries.
func TestHeapMatchesAccountDuringView(t *testing.T) {
	testtier.Long(t)
	const n, size = 40_000, 200
	for name, change := range map[string]func(m *Machine, s *mapState, data []byte){
		"overwritten": func(m *Machine, s *mapState, data []byte) {
			for i := range n / 2 {
				key := []byte(benchKey(2 * i))
				s.put(s.find(key), key, data, nil, store.Header{Version: 1})
			}
		},
		"removed": func(m *Machine, s *mapState, data []byte) {
			for i := range n / 2 {
				s.remove(s.find([]byte(benchKey(2 * i))))
				s.put(nil, []byte(benchKey(n+i)), data, nil, store.Header{Version: 1})
			}
		},
		"cleared": func(m *Machine, s *mapState, data []byte) {
			table := m.Table(sessions.Name)
			for i := range n {
				e, v := table.Lookup(sessions.Type, benchKey(i))
				admit(table, e, v, new([size + size/2]byte), store.AllocSize(size+size/2))
			}
			m.executor.clear(s)
			m.worklist.finishMaps() // as after every log entry
			s = table.current.Load()
			for i := range n / 2 {
				s.put(nil, []byte(benchKey(i)), data, nil, store.Header{Version: 1})
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			m, data := New(nil), make([]byte, size)
			empty := footprint.Heap()
			s := m.tables.createMap(sessions.Name, sessions.Type, mapOptions{limits: noLimits})
			for i := range n {
				s.put(nil, []byte(benchKey(i)), data, nil, store.Header{Version: 1})
			}
			view, err := m.View()
			if err != nil {
				t.Fatal(err)
			}
			defer view.Close()
			change(m, s, data)
			s = nil
			written, looked := 0, 0
			_, err = view.WriteTo(writerFunc(func(b []byte) (int, error) {
				if written += len(b); written >= looked {
					looked += int(view.Size() / 20)
					accounted := m.Account().Used + view.RetainedBytes()
					heap := footprint.Heap() - empty
					if off := heap - accounted; max(off, -off) > accounted/10 {
						return 0, fmt.Errorf("after %d of %d bytes: %d bytes are accounted, the heap has %d", written,
							view.Size(), accounted, heap)
					}
				}
				return len(b), nil
			}))
			if err != nil {
				t.Error(err)
			}
			runtime.KeepAlive(m)
		})
	}
}

type writerFunc func([]byte) (int, error)

func (w writerFunc) Write(p []byte) (int, error) { return w(p) }
