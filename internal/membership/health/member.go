package health

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/monitor"
)

// Health is the leader's assessment of a member.
type Health uint8

const (
	// Healthy members respond in time.
	Healthy Health = iota
	// Slow members are alive as far as Raft is concerned, but unfit to hold a partition, because their
	// network or disk latency is much higher than that of the other members. They remain Slow until their
	// latency has been normal for a while.
	Slow
	// Suspect members have sent nothing for suspectTimeout.
	Suspect
	// Dead members no longer serve any partition: their process has exited, or they have sent nothing for
	// deadTimeout.
	Dead
)

const (
	// suspectTimeout is how long a member may be silent before it is suspect. It normally responds to
	// several heartbeats per second.
	suspectTimeout = time.Second
	// MaxContact is how long a node keeps serving its partitions after it last heard from the metadata
	// leader. It must be well below deadTimeout. If too many of a partition's nodes are silent for
	// deadTimeout, the leader resets the partition and its data is lost, although those nodes may still be
	// alive. They must have stopped serving the partition by then. This holds even if they still follow an
	// old metadata leader, because a leader without a majority steps down within a second, unless its disk hangs.
	MaxContact = time.Second
	// MaxGap is the shortest gap in a node's contact with the leader after which it must assume such a reset. It is
	// below deadTimeout, because the leader may have last heard from the node before that gap.
	MaxGap = deadTimeout - time.Second
	// deadTimeout is how long a member may be silent before it is dead.
	deadTimeout = 3 * time.Second
	// slowFactor is the multiple of the median latency above which a member is slow.
	slowFactor = 4
	// minSlowBackoff is how long a slow member's latency must be normal before it is healthy again. If the
	// member becomes slow again within maxSlowBackoff, that time doubles, up to maxSlowBackoff, because every
	// change of health moves partitions.
	minSlowBackoff = 5 * time.Second
	maxSlowBackoff = 40 * time.Second
)

// ErrUnresponsive is the error of an unresponsive member when no more specific cause is known.
var ErrUnresponsive = errors.New("node is not responding")

// member is the leader's state for one member.
type member struct {
	Row
	pinger           pinger
	lastPing         pingResponse                   // response to the last ping
	pingErr          error                          // error of the last ping
	connected        bool                           // the leader is connected to the member
	frames           uint64                         // frames received from the member
	observedSilence  time.Duration                  // like Row.Silence, but only as observed by this leader
	lastLateResponse time.Time                      // when the member last responded late to this leader
	lastMarkedSlow   time.Time                      // when it was last marked slow, for any reason
	slowBackoff      time.Duration                  // how long it remains slow after lastMarkedSlow
	badLinks         map[transport.NodeID]time.Time // by peer: when the link to it was last slow
	delays           delays
	isLoggedMissing  bool // the last event about the member says that it is unreachable

	reportInFlight bool           // a report request is in flight
	round          int64          // the poll round of the last completed request
	responded      bool           // that request returned a report
	lastTableAt    time.Time      // when a table was last due
	nextTableAt    time.Time      // when the next table should be sent to the member
	firstSeen      time.Time      // when this leader first saw the member
	mapStats       map[string]Map // from the last statistics; nil if there were none
	logs           []AppliedLog   // log checksums from the same report as mapStats
	lastTable      *Table         // the last table that the member received; nil if unknown
	skippedTables  int            // tables skipped since then; see canSkipTable
}

// observeTraffic updates the member's silence from its frame count. elapsed is the time since the previous
// call.
func (m *member) observeTraffic(frames uint64, connected bool, elapsed time.Duration) {
	m.connected = connected
	if connected && frames != m.frames {
		m.frames = frames
		m.Silence = 0
		m.observedSilence = 0
		m.pingErr = nil
		m.Error = ""
		return
	}
	m.Silence += elapsed
	m.observedSilence += elapsed
	needsError := m.Error == "" || m.pingErr != nil // an error is replaced only by that of a failed ping
	if m.hasExited() || (m.Silence >= suspectTimeout && needsError) {
		m.Error = cmp.Or(m.pingErr, ErrUnresponsive).Error()
	}
}

func (m *member) hasExited() bool { return !m.connected && provesExit(m.pingErr) }

// health computes the member's current health.
func (m *member) health() Health {
	if m.hasExited() { // a restarted process starts with a clean record
		m.lastMarkedSlow = time.Time{}
	}
	if time.Since(m.lastMarkedSlow) >= m.slowBackoff {
		m.SlowReason = ""
	}
	switch {
	case m.hasExited() || m.observedSilence > deadTimeout:
		return Dead
	case m.observedSilence >= suspectTimeout:
		return Suspect
	case m.SlowReason != "":
		return Slow
	}
	return Healthy
}

// markSlow marks the member as slow, or extends that state. The first reason is kept.
func (m *member) markSlow(reason string) {
	if time.Since(m.lastMarkedSlow) > m.slowBackoff+maxSlowBackoff {
		m.slowBackoff = minSlowBackoff
	} else if m.SlowReason == "" {
		m.slowBackoff = min(2*m.slowBackoff, maxSlowBackoff)
	}
	m.SlowReason = cmp.Or(m.SlowReason, reason)
	m.lastMarkedSlow = time.Now()
}

// slowThreshold returns the latency above which a member is slow. It is relative to the median, so neither
// long distances nor uniform load make a member slow.
func slowThreshold(all []time.Duration) time.Duration {
	if len(all) == 0 {
		return minSlowLatency
	}
	slices.Sort(all)
	return max(minSlowLatency, slowFactor*all[(len(all)-1)/2])
}

// markSlowMembers marks the members that are much slower than the others.
func markSlowMembers(members []*member) {
	var rtts, disks []time.Duration
	for _, m := range members {
		if m.Health < Suspect {
			// Include the last completed write, because an idle disk is not necessarily fast.
			disks = append(disks, max(m.lastPing.DiskWait, m.lastPing.LastWrite))
		}
		if m.Health < Suspect && m.Role != monitor.RoleLeader {
			rtts = append(rtts, m.pinger.Read())
		}
	}
	maxRTT := slowThreshold(rtts)
	maxDisk := slowThreshold(disks)
	var responsive []*member
	for _, m := range members {
		m.BadLink = false
		switch {
		// A single late response is enough to keep a slow member marked, because even an overloaded node
		// responds promptly to some pings.
		case m.pinger.Read() > maxRTT || (m.SlowReason != "" && m.pinger.Last() > maxRTT):
			m.lastLateResponse = time.Now()
			m.markSlow("it responds much more slowly than the other members")
		case m.lastPing.DiskWait > maxDisk:
			m.markSlow("its disk is much slower than the other members' disks")
			// Check the links of this member only if it has not been late for a while. The other followers
			// notice later than the leader that it is fast again, and until then would report a bad link.
		case m.Health < Suspect && m.Role != monitor.RoleLeader && time.Since(m.lastLateResponse) > 2*requestTimeout:
			responsive = append(responsive, m)
		}
	}
	markBadLinks(responsive, maxRTT)
}

// markBadLinks finds the links between followers whose latency exceeds threshold, and marks one end of each
// as slow. responsive lists the followers to consider: those that respond promptly to the leader. It picks
// the end that has had more bad links recently. A member that reports several peers as slow is thus marked
// itself, even if it reports them one at a time.
func markBadLinks(responsive []*member, threshold time.Duration) {
	var links [][2]*member
	for _, from := range responsive {
		maps.DeleteFunc(from.badLinks, func(_ transport.NodeID, at time.Time) bool {
			return time.Since(at) > maxSlowBackoff
		})
		for _, to := range responsive {
			if from.lastPing.SlowPeers[to.ID()] > threshold {
				links = append(links, [2]*member{from, to})
				from.badLinks[to.ID()] = time.Now()
				to.badLinks[from.ID()] = time.Now()
			}
		}
	}
	for _, ends := range links {
		other := ends[0]
		slow := ends[1]
		if cmp.Or(len(other.badLinks)-len(slow.badLinks), other.lastMarkedSlow.Compare(slow.lastMarkedSlow)) > 0 {
			other, slow = slow, other
		}
		slow.markSlow("its link to " + other.Address + " is slow or lossy")
		other.BadLink = true
	}
}
