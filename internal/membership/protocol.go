package membership

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// The cluster uses the highest protocol version that all members support; see
// docs/design/protocol-versions.md. The leader changes the version with the configuration lock held, so
// that it cannot upgrade while a node with an older release is joining.

// upgradeBackoff is how long a leader waits after a downgrade before it upgrades again. The node with the
// older release may be in a restart loop, and each version change converts the replicated state.
const upgradeBackoff = time.Minute

const (
	// downgradeTimeout bounds the downgrade for a joining node. The node retries after a timeout.
	downgradeTimeout = 2 * time.Second
	// downgradePollInterval is how often the leader checks whether that downgrade has completed.
	downgradePollInterval = 5 * time.Millisecond
)

var (
	errDowngrading  = errors.New("cluster is still downgrading to the node's protocol version")
	errNewerRelease = errors.New("data directory was last used by a newer release: run that release on this node")
)

// commonProtocol returns the highest protocol version that this node and all of nodes support.
func commonProtocol(nodes []candidate) uint8 {
	lowest := uint8(protocol.Newest)
	for _, r := range nodes {
		lowest = min(lowest, protocol.Common(r.Protocol))
	}
	return lowest
}

// oldestMember returns the member with the lowest protocol version among those that reported to this leader.
// allReported is true if all members have reported and are still responsive.
func oldestMember(t *health.Table) (oldest health.Row, allReported bool) {
	oldest.Protocol, allReported = protocol.Newest, len(t.Rows) > 0
	for _, r := range t.Rows {
		allReported = allReported && r.Report != nil && r.Error == ""
		if r.Protocol = protocol.Common(r.Protocol); r.Report != nil && r.Protocol < oldest.Protocol {
			oldest = r
		}
	}
	return oldest, allReported
}

// reconcileProtocol upgrades or downgrades the protocol version to match the members.
//
// A downgrade can be needed even though no node is joining. Scenario: a node joins, and restarts from its
// data directory with an older release before it stores a log entry. It is still a member, but rejects
// the leader's log entries.
func (l *leadership) reconcileProtocol(ctx context.Context) {
	if protocol.Newest == protocol.First {
		return
	}
	release, err := l.cfg.Process.configLock.acquire(ctx)
	if err != nil {
		return // no longer the leader
	}
	defer release()
	member, allReported := oldestMember(l.Health.Table())
	current, _ := l.metadata.NextProtocolVersion()
	if member.Protocol < current {
		l.downgrade(raft.ServerID(member.NodeID), member.Protocol)
	} else if member.Protocol > current && allReported && time.Since(l.lastDowngrade) > upgradeBackoff &&
		l.announceUpgrade(ctx, member.Protocol) {
		l.cfg.Log.Info("upgrading protocol version",
			"event", "protocol_upgraded", "from", current, "to", member.Protocol)
		l.metadata.ProposeProtocolVersion(member.Protocol)
	}
}

// announceUpgrade tells all members to record version next in their data directories, and reports whether all
// did. From then on, a member that restarts with an older release cannot resume from its directory.
//
// Scenario: one of two voters reports a high version and then restarts with an older release. The leader
// appends the upgrade, which that voter rejects. Nothing can be committed after that entry, not even a
// downgrade.
func (l *leadership) announceUpgrade(ctx context.Context, next uint8) bool {
	var members []candidate
	for _, s := range l.metadata.Servers() {
		if name, incarnation, err := transport.SplitAddress(s.Address); err == nil && s.ID != l.metadata.ServerID() {
			members = append(members, candidate{Header: Header{Name: name, Incarnation: incarnation}})
		}
	}
	acks := callAll(ctx, l.peers, members, methodUpgrade, UpgradeRequest{Protocol: next})
	return slices.EqualFunc(acks, members, func(r Ack, member candidate) bool {
		return r.Granted && r.Incarnation == member.Incarnation
	})
}

// prepareUpgrade handles the request of [leadership.announceUpgrade].
func (c *core) prepareUpgrade(next uint8) error {
	if err := protocol.Check(next); err != nil || c.cfg.Dir == nil {
		return err
	}
	return c.cfg.Dir.RaiseProtocolVersion(next)
}

// downgrade lowers the cluster's protocol version to that of node, if it is higher.
func (l *leadership) downgrade(node raft.ServerID, to uint8) {
	if current, _ := l.metadata.NextProtocolVersion(); to < current {
		l.cfg.Log.Warn("downgrading protocol version for a node with an older release",
			"event", "protocol_downgraded", "node", node, "from", current, "to", to)
		l.lastDowngrade = time.Now()
		l.metadata.ProposeProtocolVersion(to)
	}
}

// ensureCompatible downgrades the cluster if necessary, and waits until a joining node can decode
// everything that it will receive.
func (l *leadership) ensureCompatible(ctx context.Context, q *JoinRequest) error {
	ctx, cancel := context.WithTimeout(ctx, downgradeTimeout)
	defer cancel()
	for ; ctx.Err() == nil && !l.isTermOver(); wait.Sleep(ctx, downgradePollInterval) {
		if l.downgrade(q.serverID(), protocol.Common(q.Protocol)); l.metadata.IsProtocolVersionSettled() {
			return nil
		}
	}
	return errDowngrading
}

// CheckNewerData returns an error if the data directory holds data of a newer release, in which case this node must
// not bootstrap a cluster.
func (c *core) CheckNewerData() error {
	if c.cfg.Dir == nil {
		return nil
	}
	return c.cfg.Dir.NewerReleaseError()
}

// dropNewerData deletes the files that a newer release left in the data directory. It is called once this
// node has received its cluster's state.
func (js *joinedState) dropNewerData() {
	if js.CheckNewerData() == nil {
		return
	}
	if err := js.cfg.Dir.DropNewerRelease(); err != nil {
		js.cfg.Log.Warn("failed to remove files of a newer release", "event", "cleanup_failed", "error", err)
	}
}
