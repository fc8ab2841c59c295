package membership

import (
	"context"
	"fmt"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/membership/lifecycle"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// A Recovery describes the new cluster that a node must start from its data; see [Member.Run].
type Recovery struct {
	Identity  *group.Identity
	Voters    group.Servers      // the initial configuration, including non-voters
	Survivors []transport.NodeID // this node and the members that consented
	Protocol  uint8              // the version at which the new cluster must start
}

func newRecovery(r lifecycle.Recover) *Recovery {
	id := &group.Identity{Name: r.Voters[0].Name(), Incarnation: r.Voters[0].Incarnation()}
	id.SetCluster(r.Cluster)
	return &Recovery{
		Identity:  id,
		Voters:    group.NewServers(r.Voters, r.NonVoters),
		Survivors: r.Survivors,
		Protocol:  r.Protocol,
	}
}

// FinishRecovery reports the outcome of the recovery that [Member.Run] has returned.
func (m *Member) FinishRecovery(err error) { m.recovered <- err }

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
		if err != nil {
			return fmt.Errorf("%w: %w", errs.ErrRejected, err)
		}
		select {
		case err := <-m.recovered:
			return err
		case <-ctx.Done():
		}
	case <-ctx.Done():
	}
	return fmt.Errorf("%w: recovery is still in progress", errs.WithContext(ctx, errs.ErrTimeout))
}
