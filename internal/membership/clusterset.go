package membership

import (
	"context"
	"slices"
	"sync"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// maxClusters is the maximum number of IDs in a ClusterSet.
const maxClusters = 16

// A ClusterSet holds the most recently added cluster IDs. The zero value is empty.
type ClusterSet struct {
	mu  sync.Mutex            // guards ids
	ids []transport.ClusterID // never modified in place
}

// All returns the IDs, oldest first. The caller must not modify them.
func (s *ClusterSet) All() []transport.ClusterID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clip(s.ids)
}

// Add adds IDs, and reports whether any is new.
func (s *ClusterSet) Add(ids ...transport.ClusterID) (added bool) {
	return s.addUnlessDone(context.Background(), ids)
}

// addUnlessDone is like Add, but does nothing if ctx is done. No call outlasts a Clear that follows the cancellation.
func (s *ClusterSet) addUnlessDone(ctx context.Context, ids []transport.ClusterID) (added bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ctx.Err() != nil {
		return false
	}
	for _, id := range ids {
		if !slices.Contains(s.ids, id) {
			s.ids = append(slices.Clip(s.ids[max(0, len(s.ids)+1-maxClusters):]), id)
			added = true
		}
	}
	return added
}

// Clear removes all IDs.
func (s *ClusterSet) Clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ids = nil
}
