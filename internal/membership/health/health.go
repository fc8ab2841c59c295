package health

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/monitor"
)

// Health says what the cluster can expect of a member.
type Health uint8

const (
	// Well members answer in time.
	Well Health = iota
	// Slow members are alive for Raft, and useless for a partition: they answer much later than the
	// others, or their disks do. They stay slow until they have been fast for a while.
	Slow
	// Silent members have sent nothing for maxSilence.
	Silent
	// Gone members answer for no partition any more: their process has ended, or they have been
	// silent for maxAbsence.
	Gone
)

const (
	// maxSilence is how long a member may send nothing. It answers several heartbeats a second.
	maxSilence = time.Second
	// MaxContact is how long a node answers for its partitions after it has last heard a home
	// leader. The home leader gives a partition up, and begins it again without entries, if too
	// many of its nodes have been silent for maxAbsence, although they may live. By then they
	// answer nobody any more: a home leader without a majority gives up within a second.
	MaxContact = time.Second
	maxAbsence = 3 * time.Second
	// slowFactor is how many times longer than the median a member may take.
	slowFactor = 4
	// minRest is how long a slow member has to be fast until it is well. If it is slow again within
	// maxRest, the time doubles up to maxRest, because each change moves partitions.
	minRest = 5 * time.Second
	maxRest = 40 * time.Second
)

// ErrSilent is the error of a silent member if nothing else is known.
var ErrSilent = errors.New("the node sends nothing")

// member is the leader's knowledge of a member.
type member struct {
	Row
	ping      pinger
	waits     pingResponse // the answer to the last ping
	failure   error        // of the last ping
	connected bool
	frames    uint64               // that have arrived from the member
	absent    time.Duration        // how long this leader has had no sign of life
	lagged    time.Time            // when the member last answered this leader late
	late      time.Time            // when it was last blamed, for any reason
	rest      time.Duration        // how long it stays slow after that
	bad       map[string]time.Time // when its links to other members were last bad

	asking   bool           // a question is on its way
	looked   int64          // the number of the last look whose question has ended
	answered bool           // that question has got a report
	due      time.Time      // when the member gets the next table
	found    time.Time      // when this leader first saw the member
	maps     map[string]Map // of the last figures, nil if there were none
	logs     []AppliedLog   // of the same report as maps
	table    *Table         // the last one that the member has got, nil if that is not known
	skipped  int            // the number of tables since then, see canSkip
}

// listen records whether anything has arrived from the member while the leader has watched.
func (m *member) listen(frames uint64, connected bool, watched time.Duration) {
	if m.connected = connected; connected && frames != m.frames {
		m.frames, m.Silent, m.absent, m.failure, m.Error = frames, 0, 0, nil, ""
		return
	}
	m.Silent, m.absent = m.Silent+watched, m.absent+watched
	if m.hasEnded() || m.Silent >= maxSilence && (m.Error == "" || m.failure != nil) {
		m.Error = cmp.Or(m.failure, ErrSilent).Error()
	}
}

func (m *member) hasEnded() bool { return !m.connected && hasEnded(m.failure) }

// health decides how the member does.
func (m *member) health() Health {
	if m.hasEnded() { // the next process deserves a fresh start
		m.late = time.Time{}
	}
	if time.Since(m.late) >= m.rest {
		m.Slow = ""
	}
	switch {
	case m.hasEnded() || m.absent > maxAbsence:
		return Gone
	case m.absent >= maxSilence:
		return Silent
	case m.Slow != "":
		return Slow
	}
	return Well
}

// blame makes the member slow, or keeps it so. The first reason stays.
func (m *member) blame(reason string) {
	if time.Since(m.late) > m.rest+maxRest {
		m.rest = minRest
	} else if m.Slow == "" {
		m.rest = min(2*m.rest, maxRest)
	}
	m.Slow, m.late = cmp.Or(m.Slow, reason), time.Now()
}

// limit returns the wait above which a member is slow. It depends on the waits for all members, so
// neither long distances nor the same load on all nodes make a member slow.
func limit(all []time.Duration) time.Duration {
	if len(all) == 0 {
		return minLate
	}
	slices.Sort(all)
	return max(minLate, slowFactor*all[(len(all)-1)/2])
}

// findSlow blames the members that are much slower than the others.
func findSlow(members []*member) {
	var answers, disks []time.Duration
	for _, m := range members {
		if m.Health < Silent {
			disks = append(disks, max(m.waits.Disk, m.waits.LastWrite)) // an idle disk is not a fast one
		}
		if m.Health < Silent && m.Role != monitor.RoleLeader {
			answers = append(answers, m.ping.Read())
		}
	}
	maxAnswer, maxDisk := limit(answers), limit(disks)
	var prompt []*member
	for _, m := range members {
		switch m.BadLink = false; {
		// One late answer keeps a member slow, because a busy node answers some pings at once.
		case m.ping.Read() > maxAnswer || m.Slow != "" && m.ping.Last() > maxAnswer:
			m.lagged = time.Now()
			m.blame("it answers much later than the other members")
		case m.waits.Disk > maxDisk:
			m.blame("its disk takes much longer than those of the other members")
			// the followers notice later than the leader that a member is fast again
		case m.Health < Silent && m.Role != monitor.RoleLeader && time.Since(m.lagged) > 2*askTimeout:
			prompt = append(prompt, m)
		}
	}
	blameLinks(prompt, maxAnswer)
}

// blameLinks blames one end of each bad link between followers that answer the leader promptly. It
// takes the end that has had more bad links lately. So a member that complains about several others
// blames itself, also if it names one after the other.
func blameLinks(prompt []*member, limit time.Duration) {
	var links [][2]*member
	for _, from := range prompt {
		maps.DeleteFunc(from.bad, func(_ string, at time.Time) bool { return time.Since(at) > maxRest })
		for _, to := range prompt {
			if from.waits.Late[raft.ServerID(to.NodeID)] > limit {
				links = append(links, [2]*member{from, to})
				from.bad[to.NodeID], to.bad[from.NodeID] = time.Now(), time.Now()
			}
		}
	}
	for _, ends := range links {
		other, slow := ends[0], ends[1]
		if cmp.Or(len(other.bad)-len(slow.bad), other.late.Compare(slow.late)) > 0 {
			other, slow = slow, other
		}
		slow.blame("its link to " + other.Address + " is slow, or loses packets")
		other.BadLink = true
	}
}
