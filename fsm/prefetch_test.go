package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// In a large map, operations have the same effect as in a small one, although the entries are read
// before the earlier operations of the same part have changed them.
func TestPrefetchChangesNothing(t *testing.T) {
	testtier.Long(t)
	if !shardsAreReadable {
		t.Error("concurrent-map has changed, so writes to large maps are slower")
	}
	never, long := explicit(0), strings.Repeat("k", 2*maxInlineKey)
	play := func(entries int) (codes []command.Code, shown []string) {
		r := newReplica(t)
		fill(r, entries, func(int) int64 { return 0 })
		r.do(0, set("", "empty", never), set(long, "long", never))
		var ops []op
		for i := range prefetchStep + 1 {
			key := fmt.Sprint("key", i)
			ops = append(ops, setIfAbsent(key, "a"), del(key), marker(), setIfAbsent(key, "b"), set("", key, never),
				set(long, key, never), setIfAbsent("new", key))
		}
		for _, result := range r.do(0, append(ops, clearMap(), setIfAbsent("key0", "c"))...) {
			codes = append(codes, result.Code)
		}
		return codes, []string{r.show("key1"), fmt.Sprint(r.Table(sessions.Name).Len())}
	}
	small, large := fmt.Sprint(play(100)), fmt.Sprint(play(minPrefetchEntries))
	if small != large {
		t.Errorf("in a small map: %s\nin a large map: %s", small, large)
	}
}
