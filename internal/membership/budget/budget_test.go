package budget

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/transport"
)

func TestLimitIsSmallestActiveBudget(t *testing.T) {
	type nodes = map[transport.NodeID]budget
	later, earlier := time.Now().Add(time.Hour), time.Now().Add(-time.Hour)
	for name, c := range map[string]struct {
		nodes nodes
		want  string
	}{
		"all have reported":         {nodes{"a": {bytes: 9}, "b": {bytes: 8}}, "{b 8}"},
		"one has not reported":      {nodes{"a": {bytes: 9}}, "{logged 5}"},
		"the limit drops anyway":    {nodes{"a": {bytes: 4}}, "{a 4}"},
		"a node has left":           {nodes{"a": {bytes: 9}, "b": {bytes: 9}, "c": {bytes: 1}}, "{a 9}"},
		"a node is joining":         {nodes{"a": {bytes: 9}, "b": {bytes: 9}, "c": {1, later}}, "{c 1}"},
		"its join request expired":  {nodes{"a": {bytes: 9}, "b": {bytes: 9}, "c": {1, earlier}}, "{a 9}"},
		"it joined and went silent": {nodes{"a": {bytes: 9}, "b": {1, earlier}}, "{b 1}"},
	} {
		b := Tracker{nodes: c.nodes}
		all := b.sorted([]raft.Server{{ID: "a"}, {ID: "b"}}, command.Budget{Member: "logged", Bytes: 5})
		if fmt.Sprintf("{%s %d}", all[0].Member, all[0].Bytes) != c.want {
			t.Errorf("%s: sorted() = %v, want %s first", name, all, c.want)
		}
	}
}

// A join request with a tiny budget would make the whole cluster evict its entries.
func TestJoinWithImplausibleBudgetIsRejected(t *testing.T) {
	var a Tracker
	for _, bytes := range []int64{math.MinInt64, -1, 0, 1, 200 << 10} {
		err := a.ShrinkToFit(t.Context(), nil, "b", bytes)
		if err == nil || !strings.Contains(err.Error(), fmt.Sprint(bytes)) {
			t.Errorf("budget %d: got error %v, want one that quotes the budget", bytes, err)
		}
	}
}
