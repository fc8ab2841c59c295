package main

import "container/heap"

// optimum returns the highest number of hits that a cache with the given capacity can achieve on a trace.
// It evicts the key whose next request is furthest in the future, which may be the key just requested,
// because a cache need not admit it. See Belady, "A study of replacement algorithms for a virtual-storage
// computer", IBM Systems Journal, 1966.
func optimum(t *trace, entries int) (hits int) {
	next := make([]int, len(t.keys))    // index of the next request for the same key
	last := make([]int, t.distinctKeys) // for each key, the index of its earliest request after i
	for k := range last {
		last[k] = len(t.keys)
	}
	for i := len(t.keys) - 1; i >= 0; i-- {
		next[i] = last[t.keys[i]]
		last[t.keys[i]] = i
	}
	nextUse := make([]int, t.distinctKeys) // for each key, the index of its next request; -1 if it is not cached
	for k := range nextUse {
		nextUse[k] = -1
	}
	var h useHeap
	cached := 0
	for i, k := range t.keys {
		if nextUse[k] == i {
			hits++
		} else {
			cached++
		}
		nextUse[k] = next[i]
		heap.Push(&h, use{next[i], k})
		for cached > entries {
			// Skip stale heap elements, whose key has been requested again.
			if u := heap.Pop(&h).(use); nextUse[u.key] == u.at {
				nextUse[u.key] = -1
				cached--
			}
		}
	}
	return hits
}

// use is a future request for a key.
type use struct {
	at  int // index of the request in the trace
	key uint32
}

// useHeap is a max-heap of uses, ordered by request index.
type useHeap []use

func (h useHeap) Len() int           { return len(h) }
func (h useHeap) Less(i, j int) bool { return h[i].at > h[j].at }
func (h useHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *useHeap) Push(x any)        { *h = append(*h, x.(use)) }

func (h *useHeap) Pop() any {
	last := len(*h) - 1
	u := (*h)[last]
	*h = (*h)[:last]
	return u
}
