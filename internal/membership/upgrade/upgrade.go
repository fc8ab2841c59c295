// Package upgrade decides when the leader raises or lowers the cluster's protocol version. The cluster uses the
// highest version that all members support; see docs/design/protocol-versions.md.
package upgrade

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// upgradeBackoff is how long a leader waits after a downgrade before it upgrades again. The node with the
// older release may be in a restart loop, and each version change converts the replicated state.
const upgradeBackoff = time.Minute

const (
	// downgradeTimeout bounds the downgrade for a joining node. The node retries after a timeout.
	downgradeTimeout = 2 * time.Second
	// downgradePollInterval is how often the leader checks whether that downgrade has completed.
	downgradePollInterval = 5 * time.Millisecond
)

var errDowngrading = errors.New("cluster is still downgrading to the node's protocol version")

// Peers sends the leader's requests to the other members.
type Peers interface {
	// AnnounceUpgrade makes all other members call [Prepare], and reports whether all succeeded.
	AnnounceUpgrade(ctx context.Context, next uint8) bool
}

// An Upgrader changes the protocol version during one term of the leader. The caller of its methods must hold the
// lock for configuration changes, so that the leader cannot upgrade while a node with an older release is joining.
type Upgrader struct {
	metadata      *group.Replica
	term          uint64
	peers         Peers
	log           hclog.Logger
	lastDowngrade time.Time
}

// New returns the Upgrader for a term in which this node leads the metadata group.
func New(metadata *group.Replica, term uint64, peers Peers, log hclog.Logger) *Upgrader {
	return &Upgrader{metadata: metadata, term: term, peers: peers, log: log}
}

// oldestMember returns the member with the lowest protocol version among those that reported to this leader.
// allReported is true if all members have reported and are still responsive.
func oldestMember(t *health.Table) (oldest health.Row, allReported bool) {
	oldest.Protocol = protocol.Newest
	allReported = len(t.Rows) > 0
	for _, r := range t.Rows {
		allReported = allReported && r.Report != nil && r.Error == ""
		r.Protocol = protocol.Common(r.Protocol)
		if r.Report != nil && r.Protocol < oldest.Protocol {
			oldest = r
		}
	}
	return oldest, allReported
}

// Reconcile upgrades or downgrades the protocol version to match the members.
//
// A downgrade can be needed even though no node is joining. Scenario: a node joins, and restarts from its
// data directory with an older release before it stores a log entry. It is still a member, but rejects
// the leader's log entries.
func (u *Upgrader) Reconcile(ctx context.Context, members *health.Table) {
	member, allReported := oldestMember(members)
	current, _ := u.metadata.Versions.Next()
	if member.Protocol < current {
		u.downgrade(member.ID(), member.Protocol)
		return
	}
	mayUpgrade := member.Protocol > current && allReported && time.Since(u.lastDowngrade) > upgradeBackoff
	if !mayUpgrade {
		return
	}
	announced := u.peers.AnnounceUpgrade(ctx, member.Protocol)
	if announced {
		u.log.Info("upgrading protocol version",
			"event", "protocol_upgraded", "from", current, "to", member.Protocol)
		u.metadata.Versions.Propose(member.Protocol)
	}
}

// Prepare records version next in a member's data directory, which may be nil, before the leader upgrades to it. From
// then on, the member cannot resume from its directory if it restarts with an older release.
//
// Scenario: one of two voters reports a high version and then restarts with an older release. The leader
// appends the upgrade, which that voter rejects. Nothing can be committed after that entry, not even a
// downgrade.
func Prepare(dir *datadir.Dir, next uint8) error {
	if err := protocol.Check(next); err != nil || dir == nil {
		return err
	}
	return dir.RaiseProtocolVersion(next)
}

// downgrade lowers the cluster's protocol version to that of node, if it is higher.
func (u *Upgrader) downgrade(node transport.NodeID, to uint8) {
	if current, _ := u.metadata.Versions.Next(); to < current {
		u.log.Warn("downgrading protocol version for a node with an older release",
			"event", "protocol_downgraded", "node", node, "from", current, "to", to)
		u.lastDowngrade = time.Now()
		u.metadata.Versions.Propose(to)
	}
}

// EnsureCompatible downgrades the cluster if necessary, and waits until a joining node can decode
// everything that it will receive. newest is the highest version that the node supports.
func (u *Upgrader) EnsureCompatible(ctx context.Context, node transport.NodeID, newest uint8) error {
	ctx, cancel := context.WithTimeout(ctx, downgradeTimeout)
	defer cancel()
	for ctx.Err() == nil && u.metadata.Progress().Term == u.term {
		u.downgrade(node, protocol.Common(newest))
		if u.metadata.Versions.IsSettled() {
			return nil
		}
		wait.Sleep(ctx, downgradePollInterval)
	}
	return errDowngrading
}
