package fsm

import (
	"encoding/binary"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/store"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// valueForVersion returns a value that contains its version. The length varies.
func valueForVersion(version uint64) string {
	word := binary.BigEndian.AppendUint64(nil, version)
	return strings.Repeat(string(word), 1+int(version%9))
}

// Readers run concurrently with Apply. A reader never sees a torn value, a value with a wrong
// version, an older value than before, or a decoded form of another value.
func TestConcurrentReaders(t *testing.T) {
	testtier.Standard(t)
	const batches, keys = 3000, 16
	r := newReplica(t)
	table := r.Table(sessions.Name)
	var done atomic.Bool
	var readers sync.WaitGroup
	for range 2 {
		readers.Go(func() {
			last := make(map[string]uint64)
			for !done.Load() {
				for i := range keys {
					key := fmt.Sprint(i)
					if err := readOnce(table, key, last); err != nil {
						t.Error(err)
						return
					}
				}
				table.Walk(func(e *store.Entry, v *store.Value) bool {
					if string(v.Bytes()) != valueForVersion(v.Version()) {
						t.Errorf("Walk yielded version %d with the value of another version, %q",
							v.Version(), v.Bytes())
						return false
					}
					return true
				})
				runtime.Gosched()
			}
		})
	}
	for i := range batches {
		var ops []op
		version := r.state.version
		add := func(o op) { ops = append(ops, o) }
		for range 4 {
			version++
			add(set(fmt.Sprint((int(version)*7)%keys), valueForVersion(version), explicitTTL(second)))
		}
		add(setTTL(fmt.Sprint(i%keys), 2*second))
		switch i % 7 {
		case 0:
			add(del(fmt.Sprint(i % keys)))
		case 1:
			add(clearMap())
		case 2:
			r.apply(int64(i)*second/4, nil)
			r.apply(r.Clock(), &command.Decisions{Expire: 8})
		}
		r.do(int64(i)*second/4, ops...)
	}
	done.Store(true)
	readers.Wait()
}

func readOnce(table *Table, key string, last map[string]uint64) error {
	e, v := table.Lookup(sessions.Type, key)
	if v == nil {
		return nil
	}
	if e.Key() != key || string(v.Bytes()) != valueForVersion(v.Version()) {
		return fmt.Errorf("%s: version %d of %s holds %q", key, v.Version(), e.Key(), v.Bytes())
	}
	if v.Version() < last[key] {
		return fmt.Errorf("%s: version %d after %d", key, v.Version(), last[key])
	}
	last[key] = v.Version()
	if d := decodedOf(table, e, v); d == nil {
		admit(table, e, v, v.Version(), 1)
	} else if d != v.Version() {
		return fmt.Errorf("%s: the decoded form of version %d is %v", key, v.Version(), d)
	}
	return nil
}

// A reader loads a value, a write replaces it, and the reader then caches the old decoded value. The next
// reader must not get it.
func TestStaleDecodedValueIsNotReturned(t *testing.T) {
	r := newReplica(t)
	table := r.Table(sessions.Name)
	for name, write := range map[string]op{
		"a write":                    set("k", "new", noTTL),
		"a delete and a write":       append(del("k"), set("k", "new", noTTL)...),
		"a key twice in one SetMany": setMany(noTTL, "k", "newer", "k", "new"),
	} {
		r.do(0, set("k", "old", noTTL))
		e, old := table.Lookup(sessions.Type, "k")
		p := batchOf(r.Index()+1<<40, 1, 1, 0, write)
		if strings.HasPrefix(name, "a delete") {
			p.Count = 2
		}
		r.apply(0, nil, p)
		admit(table, e, old, "decoded old", 1)
		e2, v := table.Lookup(sessions.Type, "k")
		if d := decodedOf(table, e2, v); d != nil {
			t.Errorf("%s: the decoded form of %q is %v, want nil", name, v.Bytes(), d)
		}
		if string(old.Bytes()) != "old" {
			t.Errorf("%s: the old value changed to %q", name, old.Bytes())
		}
	}
}
