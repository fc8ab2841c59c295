package membership

import (
	"context"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
)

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
	l.upgrader.Reconcile(ctx, l.health.Table())
}

// CheckNewerData returns an error if the data directory holds data of a newer release, in which case this node must
// not bootstrap a cluster.
func (n *local) CheckNewerData() error {
	if n.cfg.Dir == nil {
		return nil
	}
	return n.cfg.Dir.NewerReleaseError()
}
