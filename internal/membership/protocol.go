package membership

import (
	"context"
	"errors"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
)

var errNewerRelease = errors.New("data directory was last used by a newer release: run that release on this node")

// commonProtocol returns the highest protocol version that this node and all of nodes support.
func commonProtocol(nodes []candidate) uint8 {
	lowest := uint8(protocol.Newest)
	for _, r := range nodes {
		lowest = min(lowest, protocol.Common(r.Protocol))
	}
	return lowest
}

// reconcileProtocol upgrades or downgrades the protocol version to match the members.
func (l *leadership) reconcileProtocol(ctx context.Context) {
	if protocol.Newest == protocol.First {
		return
	}
	release, err := l.cfg.Process.configLock.acquire(ctx)
	if err != nil {
		return // no longer the leader
	}
	defer release()
	l.upgrader.Reconcile(ctx, l.Health.Table())
}

// CheckNewerData returns an error if the data directory holds data of a newer release, in which case this node must
// not bootstrap a cluster.
func (c *core) CheckNewerData() error {
	if c.cfg.Dir == nil {
		return nil
	}
	return c.cfg.Dir.NewerReleaseError()
}
