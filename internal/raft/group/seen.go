package group

import (
	"sync/atomic"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// A seenTracker records the highest log index whose effects local readers may have seen. It outlives the group's
// replicas, because callers still hold the values that they have read after a replica is replaced.
type seenTracker struct {
	current atomic.Pointer[seenIndex] // nil at first
}

// seenIndex is an index in the log of one cluster.
type seenIndex struct {
	cluster transport.ClusterID
	index   atomic.Uint64
}

// load returns the index, and the cluster that it belongs to.
func (t *seenTracker) load() (cluster transport.ClusterID, index uint64) {
	if s := t.current.Load(); s != nil {
		return s.cluster, s.index.Load()
	}
	return 0, 0
}

func (t *seenTracker) reset() { t.current.Store(nil) }

// advance records that local readers may see the effects of the log entry at index from now on.
func (t *seenTracker) advance(cluster transport.ClusterID, index uint64) {
	for {
		s := t.current.Load()
		if s == nil || s.cluster != cluster {
			next := &seenIndex{cluster: cluster}
			next.index.Store(index)
			if t.current.CompareAndSwap(s, next) {
				return
			}
			continue
		}
		if known := s.index.Load(); known >= index || s.index.CompareAndSwap(known, index) {
			return
		}
	}
}
