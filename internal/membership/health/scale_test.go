package health

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// newLargeWorld returns a stable cluster with the given number of members, five of which vote.
func newLargeWorld(t *testing.T, members int) *world {
	w := newWorld(t)
	for i, name := range strings.Split("abcdefghijklmnopqrstuvwxyz0123456789", "")[:members] {
		w.start(name)
		if i >= 5 {
			w.servers[i].Suffrage = raft.Nonvoter
		}
	}
	w.elect("a")
	w.wait(5 * time.Second)
	return w
}

func TestLargeClusterGetsFewerTables(t *testing.T) {
	testtier.Long(t)
	for members, want := range map[int]int{10: 6 * 9, 20: 6*4 + 3*15, 30: 6*4 + 2*25} {
		synctest.Test(t, func(t *testing.T) {
			w := newLargeWorld(t, members)
			trace := strings.Join(w.do("trace", []string{"6s"}), "\n")
			if got := strings.Count(trace, "with table"); got != want {
				t.Errorf("%d members got %d tables in six seconds, want %d", members, got, want)
			}
			if got := strings.Count(trace, "stats"); got != 6*(members-1) {
				t.Errorf("%d members sent statistics %d times in six seconds, want %d", members, got, 6*(members-1))
			}
		})
	}
}

func TestNonVoterLearnsChangesInTime(t *testing.T) {
	testtier.Long(t)
	synctest.Test(t, func(t *testing.T) {
		w := newLargeWorld(t, 30)
		rowOfB := func() Row { return w.nodes["z"].tracker.Table().Row(w.nodes["b"].ID()) }
		for range 3 * Interval / tickInterval {
			w.wait(tickInterval)
			if time.Since(rowOfB().LastSeen) > Interval+tickInterval {
				t.Errorf("a healthy member was last seen %v ago", time.Since(rowOfB().LastSeen))
			}
		}
		w.do("kill", []string{"b"})
		for passed := Interval; passed <= 8*Interval; passed += Interval {
			w.wait(Interval)
			if rowOfB().Silence < passed-2*Interval {
				t.Errorf("%v after its death, a member has been silent for %v", passed, rowOfB().Silence)
			}
		}
	})
}
