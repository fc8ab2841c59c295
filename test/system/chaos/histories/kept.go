package histories

import (
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/test/system/chaos/call"
)

// An acknowledged write survives if at most half of the voters lose their memory after it, of the
// smallest number of voters since. This counts writes that were made while all voters had answered
// for a while. A division of the network can lose more, because one of two clusters gives way.

const (
	keptMap = "kept"
	// maxView is the age of a node's knowledge of the others, and the time in which a new voter
	// receives everything.
	maxView = 5 * time.Second
)

// losses are what the nodes of a service have lost, and could have lost.
type losses struct {
	kept   map[string]span // the acknowledged writes, by key
	ends   []time.Duration // when processes have ended, and lost their memory
	voters []voters
	unions []time.Duration // when nodes have given way to an older cluster
}

// keep writes an entry.
func (s *service) keep(n *node, number int) {
	s.mu.Lock()
	caller, cache := n.caller, n.cache
	from, key := time.Since(s.start), fmt.Sprint(number)
	complete := len(s.ends) == 0 || s.ends[len(s.ends)-1] < from-maxView
	s.mu.Unlock()
	if cache == nil {
		return
	}
	_, silent := votersOf(cache)
	a := caller.Do(&call.Call{Kind: call.Set, Map: keptMap, Keys: []string{key}, Value: 1, Timeout: lookEvery / 2})
	s.mu.Lock()
	defer s.mu.Unlock()
	if a.Outcome == call.Done && complete && silent == 0 {
		s.kept[key] = span{from, time.Since(s.start)}
	}
}

// ended records that the process of a node has ended.
func (n *node) ended() {
	if !n.durable || !slices.Contains(n.list, n) {
		n.ends = append(n.ends, time.Since(n.start))
	}
}

// lostWrite returns a text if an entry is gone that must have survived. Call it when the service
// works again.
func (s *service) lostWrite() string {
	read := time.Since(s.start) // the clients still write, and the snapshot may lack later entries
	a, _ := s.Do(s.list[0].name, &call.Call{
		Kind:      call.Snapshot,
		Map:       keptMap,
		Guarantee: call.Guarantee{Linearizable: true},
		Timeout:   10 * time.Second,
	})
	if a.Outcome != call.Done {
		return "the entries cannot be read: " + a.Error
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, w := range s.kept {
		if _, ok := a.Values[key]; ok || w.to >= read || s.wereSeparated(span{w.from, time.Since(s.start)}) {
			continue
		}
		ends, least := 0, 0
		for _, at := range s.ends {
			if at > w.from {
				ends++
			}
		}
		for _, v := range s.voters { // also those of the look before the write: its node may have ended since
			if v.at > w.from-2*lookEvery && (least == 0 || v.count < least) {
				least = v.count
			}
		}
		if 2*ends <= least {
			return fmt.Sprintf("lost write in %s: an entry of %.1f s is gone, although only %d processes have ended "+
				"since, and there were at least %d voters", s.title(), w.to.Seconds(), ends, least)
		}
	}
	return ""
}
