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

// The leader writes the lowest protocol version of all members, see docs/design/protocol-versions.md. It changes
// the version under the lock for configuration changes, so that no upgrade overtakes a joining node.

// raiseAfter is how long a leader keeps a level to which it has gone back. The older node may be
// restarting again and again, and each change converts the state.
const raiseAfter = time.Minute

var (
	errLevel  = errors.New("the cluster is still downgrading to the protocol version of that node")
	errBarred = errors.New("its data directory belongs to a later release: start that release there")
)

// lowestLevel returns the highest level that this node and some others read.
func lowestLevel(nodes []candidate) uint8 {
	lowest := uint8(protocol.Newest)
	for _, r := range nodes {
		lowest = min(lowest, protocol.Common(r.Protocol))
	}
	return lowest
}

// oldest returns the member with the lowest level among those that have reported to this leader.
// certain is whether all members have reported, and still answer.
func oldest(t *health.Table) (oldest health.Row, certain bool) {
	oldest.Protocol, certain = protocol.Newest, len(t.Rows) > 0
	for _, r := range t.Rows {
		certain = certain && r.Report != nil && r.Error == ""
		if r.Protocol = protocol.Common(r.Protocol); r.Report != nil && r.Protocol < oldest.Protocol {
			oldest = r
		}
	}
	return oldest, certain
}

// keepLevel makes the level follow the members.
//
// The schedule in which a member has a lower level than the cluster: a node joins, and restarts
// from its data directory with an older release before it has stored an entry. The member refuses
// the entries, and does not have to join again.
func (l *leading) keepLevel(ctx context.Context) {
	if protocol.Newest == protocol.First {
		return
	}
	release, err := l.cfg.Process.changes.acquire(ctx)
	if err != nil {
		return // this node leads no more
	}
	defer release()
	member, certain := oldest(l.Roster.Table())
	now, _ := l.home.NextLevel()
	if member.Protocol < now {
		l.lower(raft.ServerID(member.NodeID), member.Protocol)
	} else if member.Protocol > now && certain && time.Since(l.lowered) > raiseAfter &&
		l.announce(ctx, member.Protocol) {
		l.cfg.Log.Info("all members have a newer release, and the cluster begins to use its functions",
			"event", "protocol_upgraded", "from", now, "to", member.Protocol)
		l.home.ProposeLevel(member.Protocol)
	}
}

// announce has all members record a level in their data directories, and reports whether they have.
// From then on, none of them can continue its incarnation with an older release.
//
// The schedule that requires this: one of two voters reports a high level, and restarts with an
// older release. The leader logs the raise, which that voter refuses. Nothing can be committed
// after that entry, so the level could never fall again.
func (l *leading) announce(ctx context.Context, next uint8) bool {
	var members []candidate
	for _, s := range l.home.Servers() {
		if name, incarnation, err := transport.SplitAddress(s.Address); err == nil && s.ID != l.home.ServerID() {
			members = append(members, candidate{Header: Header{Name: name, Incarnation: incarnation}})
		}
	}
	acks := callAll(ctx, l.peers, members, methodUpgrade, UpgradeRequest{Protocol: next})
	return slices.EqualFunc(acks, members, func(r Ack, member candidate) bool {
		return r.Granted && r.Incarnation == member.Incarnation
	})
}

// expectLevel answers [leading.announce].
func (c *core) expectLevel(next uint8) error {
	if err := protocol.Check(next); err != nil || c.cfg.Dir == nil {
		return err
	}
	return c.cfg.Dir.Raise(next)
}

// lower has the cluster go back to the level of a node, if it has a higher one.
func (l *leading) lower(node raft.ServerID, to uint8) {
	if now, _ := l.home.NextLevel(); to < now {
		l.cfg.Log.Warn("a node has an older release, so the cluster stops using the functions of the newer one",
			"event", "protocol_downgraded", "node", node, "from", now, "to", to)
		l.lowered = time.Now()
		l.home.ProposeLevel(to)
	}
}

// makeReadable returns when a node that wants to join can read everything that it will receive.
func (l *leading) makeReadable(ctx context.Context, q *JoinRequest) error {
	ctx, cancel := context.WithTimeout(ctx, makeRoomTimeout)
	defer cancel()
	for ; ctx.Err() == nil && !l.isOver(); wait.Pause(ctx, makeRoomPause) {
		if l.lower(q.serverID(), protocol.Common(q.Protocol)); l.home.IsLevelSettled() {
			return nil
		}
	}
	return errLevel
}

// Barred returns an error if this node must not found a cluster, because its data directory has the
// entries of a later release.
func (c *core) Barred() error {
	if c.cfg.Dir == nil {
		return nil
	}
	return c.cfg.Dir.Later()
}

// dropLater deletes the files of a later release, because this node has the entries of its cluster.
func (f *following) dropLater() {
	if f.Barred() == nil {
		return
	}
	if err := f.cfg.Dir.DropLater(); err != nil {
		f.cfg.Log.Warn("removing the files of a later release", "event", "cleanup_failed", "error", err)
	}
}
