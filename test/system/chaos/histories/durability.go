package histories

import (
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// An acknowledged write must survive unless more than half of the voters lose their state afterwards. If
// the number of voters has changed since the write, the smallest number applies. The check uses dedicated
// writes, called canaries, and only those made after all voters had been healthy for a while. It skips
// writes that are followed by a network partition, because one side of a split brain discards its entries.

const (
	canaryMap = "canaries"
	// maxLag is how stale a node's view of its peers may be, and how long a new voter may take to catch up.
	maxLag = 5 * time.Second
)

// losses holds the data from which checkLostWrites decides whether a service was allowed to lose a write.
type losses struct {
	canaries map[string]span // when each acknowledged canary was written, by key
	exits    []time.Duration // when processes exited and lost their state
	voters   []voterCount    // periodic samples of the number of voters
	merges   []time.Duration // when nodes merged into an older cluster
}

// writeCanary writes an entry whose survival checkLostWrites verifies.
func (s *service) writeCanary(n *node, number int) {
	s.mu.Lock()
	caller := n.caller
	cache := n.cache
	from := time.Since(s.start)
	key := fmt.Sprint(number)
	noRecentExit := len(s.exits) == 0 || s.exits[len(s.exits)-1] < from-maxLag
	s.mu.Unlock()
	if cache == nil {
		return
	}
	_, unreachable := votersOf(cache)
	a := caller.Do(&call.Call{Kind: call.Set, Map: canaryMap, Keys: []string{key}, Value: 1,
		Timeout: probeInterval / 2})
	s.mu.Lock()
	defer s.mu.Unlock()
	if a.Outcome == call.Done && noRecentExit && unreachable == 0 {
		s.canaries[key] = span{from, time.Since(s.start)}
	}
}

// recordExit records the exit of a node's process, unless the node is a seed with a data directory and therefore
// keeps its state.
func (n *node) recordExit() {
	if !n.durable || !slices.Contains(n.seeds, n) {
		n.exits = append(n.exits, time.Since(n.start))
	}
}

// checkLostWrites returns a violation if an entry is missing that must have survived. Call it after the
// service has recovered.
func (s *service) checkLostWrites() string {
	readStart := time.Since(s.start) // the clients are still writing, so the snapshot may lack later entries
	a, _ := s.Do(s.seeds[0].name, &call.Call{
		Kind:        call.Snapshot,
		Map:         canaryMap,
		Consistency: call.Consistency{Linearizable: true},
		Timeout:     10 * time.Second,
	})
	if a.Outcome != call.Done {
		return "reading the canaries: " + a.Error
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, w := range s.canaries {
		if _, ok := a.Values[key]; ok || w.to >= readStart || s.wasPartitioned(span{w.from, time.Since(s.start)}) {
			continue
		}
		exits := 0
		fewest := 0
		for _, at := range s.exits {
			if at > w.from {
				exits++
			}
		}
		for _, v := range s.voters { // include the probe before the write, whose node may have exited since
			if v.at > w.from-2*probeInterval && (fewest == 0 || v.count < fewest) {
				fewest = v.count
			}
		}
		if 2*exits <= fewest {
			return fmt.Sprintf("lost write in %s: an entry from %.1f s is missing, although only %d processes exited "+
				"since, and there were at least %d voters", s.title(), w.to.Seconds(), exits, fewest)
		}
	}
	return ""
}
