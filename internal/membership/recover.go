package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/membership/lifecycle"
	"github.com/inelpandzic/imdgo/internal/raft/group"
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

// A Recovery is the error with which [Member.Run] tells the node to start a new cluster from its data.
type Recovery struct {
	Identity  *group.Identity
	Voters    group.Servers      // the initial configuration, including non-voters
	Survivors []transport.NodeID // this node and the members that consented
	Protocol  uint8              // the version at which the new cluster must start
	Result    chan error         // receives the outcome from the caller of Run; buffered
}

func newRecovery(r lifecycle.Recover) *Recovery {
	id := &group.Identity{Name: r.Voters[0].Name(), Incarnation: r.Voters[0].Incarnation()}
	id.SetCluster(r.Cluster)
	return &Recovery{
		Identity:  id,
		Voters:    group.NewServers(r.Voters, r.NonVoters),
		Survivors: r.Survivors,
		Protocol:  r.Protocol,
		Result:    make(chan error, 1),
	}
}

// Error implements error.
func (*Recovery) Error() string { return "node is recovering without the missing voters" }

// Recover makes this node recover without the unresponsive voters, unless a member objects. It returns once the
// new cluster has started. If ctx is done before, the recovery may continue.
func (m *Member) Recover(ctx context.Context) error {
	if err := ctx.Err(); err != nil { // the select could choose to recover anyway
		return errs.WithCause(errs.ErrTimeout, err)
	}
	result := make(chan error, 1)
	select {
	case m.driver.forced <- result:
	case <-m.metadata.Context().Done():
		return fmt.Errorf("%w: node is restarting", errs.ErrRejected)
	case <-ctx.Done():
		return errs.WithContext(ctx, errs.ErrTimeout)
	}
	select {
	case err := <-result:
		recovery := new(Recovery)
		if !errors.As(err, &recovery) {
			return fmt.Errorf("%w: %w", errs.ErrRejected, err)
		}
		select {
		case err := <-recovery.Result:
			return err
		case <-ctx.Done():
		}
	case <-ctx.Done():
	}
	return fmt.Errorf("%w: recovery is still in progress", errs.WithContext(ctx, errs.ErrTimeout))
}

// Recovered records that the node is about to start a cluster that replaces its previous one. now is the wall
// clock time. The new cluster starts its cache entry versions above that time, because the lost writes, which
// only the missing voters stored, had versions that must not be reused.
func (p *Process) Recovered(previous transport.ClusterID, now time.Time) {
	p.Replaced.Add(previous)
	p.minVersion.Store(uint64(max(0, now.UnixMicro())) + 1)
}

// NextIncarnation returns the incarnation that this node has promised to a recovering node, or 0 if there is none.
func (p *Process) NextIncarnation() transport.Incarnation {
	if m := p.machine.Load(); m != nil {
		return m.status.Load().Reserved
	}
	return 0
}
