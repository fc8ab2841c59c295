package membership

import (
	"fmt"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// LostQuorum describes a cluster that cannot elect a leader because too many voters are missing.
type LostQuorum struct {
	Since   time.Time // when this node noticed the loss
	Voters  int       // total number of voters
	Missing []MissingVoter
}

// MissingVoter describes an unresponsive voter.
type MissingVoter struct {
	ID      transport.NodeID
	Since   time.Time // time of the last contact
	Problem string    // why the voter is considered missing
}

// IDs returns the IDs of the missing voters, as users know them.
func (l *LostQuorum) IDs() (ids []string) {
	for _, v := range l.Missing {
		ids = append(ids, string(v.ID))
	}
	return ids
}

// healingTime is how long a cluster may take to recover by itself once it has lost half of its voters: the time in
// which DNS and the seeds forget a deleted pod, and the wait for silent nodes.
const healingTime = 3 * time.Minute

// MayNeedRecover reports whether to tell an operator about Recover, which splits the cluster if the missing voters are
// running. If they are a majority, that is urgent, because their restart can empty the cache.
func (l *LostQuorum) MayNeedRecover() bool {
	return len(l.Missing) >= quorum.Majority(l.Voters) || time.Since(l.Since) > healingTime
}

// String lists the missing voters and advises the operator.
func (l *LostQuorum) String() string {
	text := "the cluster has lost its quorum: " + l.describe() + ". Start those that have exited"
	if l.MayNeedRecover() {
		text += ". If they cannot be restarted, or to keep this node's data, call Recover on this node first"
	}
	return text
}

func (l *LostQuorum) describe() string {
	missing := make([]string, len(l.Missing))
	for i, v := range l.Missing {
		missing[i] = fmt.Sprintf("%s since %s (%s)", v.ID, v.Since.Format(time.TimeOnly), v.Problem)
	}
	return fmt.Sprintf("%d of %d voters are missing: %s", len(l.Missing), l.Voters, strings.Join(missing, ", "))
}

// LostQuorum describes the missing voters if the cluster cannot elect a leader without them. Otherwise it
// returns nil.
func (m *Member) LostQuorum() *LostQuorum {
	lost := m.driver.lostQuorum.Load()
	if lost == nil {
		return nil
	}
	if _, hasLeader := m.metadata.Leader(); hasLeader { // lostQuorum is stale until Run finishes its poll
		return nil
	}
	return lost
}

// updateLostQuorum records whether too many voters are missing from this node's point of view. It logs each
// loss once.
func (d *driver) updateLostQuorum() {
	l := &LostQuorum{Since: time.Now()}
	for _, row := range d.health.Table().Rows {
		if !row.IsVoter() {
			continue
		}
		l.Voters++
		if row.Error != "" {
			l.Missing = append(l.Missing, MissingVoter{row.ID(), row.LastSeen, row.Error})
		}
	}
	previous := d.lostQuorum.Load()
	if l.Voters-len(l.Missing) >= quorum.Majority(l.Voters) {
		d.lostQuorum.Store(nil)
		return
	}
	if previous != nil {
		l.Since = previous.Since
	}
	d.lostQuorum.Store(l)
	if previous == nil {
		if d.cfg.Changed != nil {
			d.cfg.Changed()
		}
		d.cfg.Log.Error("the cluster has lost its quorum", "event", "quorum_lost", "voters", l.Voters,
			"missing", l.IDs(), "detail", l.describe(), "remedy", "if this persists, run imdgo doctor")
	}
}

// clearLostQuorum records that the cluster has a leader.
func (d *driver) clearLostQuorum() {
	previous := d.lostQuorum.Swap(nil)
	if previous != nil {
		d.cfg.Log.Info("quorum restored", "event", "quorum_restored", "duration",
			time.Since(previous.Since))
	}
}
