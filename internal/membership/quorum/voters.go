package quorum

import (
	"cmp"
	"slices"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// Member holds the properties of a member that affect the choice of voters.
type Member struct {
	ID       transport.NodeID
	Zone     string // empty if unknown
	IsVoter  bool
	IsLeader bool
	MayVote  bool // eligible as a voter: it is a seed, or there are fewer than three seeds
	// Available reports whether the member responds and is not stopping. A non-voter must also have caught
	// up.
	Available bool
	Dead      bool   // unresponsive for so long that it should be replaced; implies !Available
	Exited    bool   // it has refused a connection, and has no data directory to return with
	LastIndex uint64 // index of its last log entry
}

// VoterPolicy decides which members vote.
type VoterPolicy struct {
	MaxVoters int // maximum number of voters
	// EnoughSeeds is the number of seeds that must be voters before any voter is demoted for not being a
	// seed.
	EnoughSeeds int
	// MinVoters is the number of live voters below which non-seeds are promoted too. It matters with DNS: a new pod
	// can start before its address is published, and its predecessors may all be gone by then. It is 0 if the length
	// of a static list decides the bootstrap quorum.
	MinVoters int
	// Seeds is the number of nodes that the seeds can resolve to. The bootstrap quorum is safe only if the
	// cluster has that many voters, or [VoterPolicy.MaxVoters] if that is less, so demotions never go below
	// that number. If MinVoters is set, it takes its place; see [VoterPolicy.isDemotable].
	Seeds int
}

// A Change is a promotion or a demotion. At most one of its fields is set.
type Change struct {
	Promote transport.NodeID // the member to promote
	Demote  transport.NodeID // the member to demote; a leader first transfers the leadership
}

// Next returns the next change that improves the set of voters, or the zero Change if there is none.
//
// Only seeds should vote: any other node would not be restarted after it dies, and would remain a missing
// voter. Voters are spread over as many zones as possible, so that the cluster survives the loss of a zone.
// To replace a voter, its successor is promoted first.
//
// Suppose that a, b and c are seeds, and that x, which is not, is promoted while a restarts. If x dies before a has
// rejoined, two of four voters are missing forever. Removing dead voters immediately would not help, because b and x
// can die together, which leaves no leader. And if b restarts, partitioned with a from c and x, then a and b bootstrap
// while c and x continue.
//
// While a voter is unresponsive, no live voter is demoted, because the quorum may need it. Once the
// unresponsive voter is dead, replacing it takes precedence over all other changes.
func (p VoterPolicy) Next(members []Member) Change {
	if slices.ContainsFunc(members, Member.isDeadVoter) {
		return p.replaceDeadVoter(members)
	}
	var voters, seeds int
	unresponsive := false
	for _, m := range members {
		if m.IsVoter {
			voters++
			unresponsive = unresponsive || !m.Available
			if m.MayVote && m.Available {
				seeds++
			}
		}
	}
	if candidate, ok := p.Candidate(members); ok {
		replacesVoter := voters == p.MaxVoters && !unresponsive && p.improves(members, candidate)
		if voters < p.MaxVoters || replacesVoter {
			return Change{Promote: candidate.ID}
		}
	}
	if unresponsive {
		return Change{}
	}
	surplus := voters > p.MaxVoters
	var worst *Member
	zones := votersByZone(members)
	for i, m := range members {
		isDispensable := surplus || (!m.MayVote && seeds >= p.EnoughSeeds)
		if !m.IsVoter || !isDispensable {
			continue
		}
		if worst == nil || demoteBefore(&m, worst, zones) {
			worst = &members[i]
		}
	}
	if worst == nil {
		return Change{}
	}
	return Change{Demote: worst.ID}
}

func (m Member) isDeadVoter() bool { return m.IsVoter && m.Dead }

// replaceDeadVoter returns the next step in replacing a dead voter: first promote a successor, then demote the dead
// voter.
//
// Demoting first would allow a split brain. Scenario: five seeds, A to E, vote. A network partition
// isolates D and E, which are demoted, so A and B alone are a quorum. Then C, D and E restart, cannot reach
// A and B, and bootstrap a second cluster.
func (p VoterPolicy) replaceDeadVoter(members []Member) Change {
	dead, demotable := p.demotableVoter(members)
	successor, promotable := p.Candidate(members)
	switch {
	case promotable && countVoters(members) <= p.MaxVoters:
		return Change{Promote: successor.ID}
	case demotable:
		return Change{Demote: dead.ID}
	}
	return Change{}
}

// demotableVoter returns a dead voter that can be demoted without a further promotion, preferably one that is not a
// seed. A voter that cannot be demoted yet does not hold back the others.
func (p VoterPolicy) demotableVoter(members []Member) (dead Member, ok bool) {
	for _, m := range members {
		goesFirst := !ok || (dead.MayVote && !m.MayVote)
		if m.isDeadVoter() && goesFirst && p.isDemotable(members, m) {
			dead = m
			ok = true
		}
	}
	return dead, ok
}

// isDemotable reports whether a dead voter can be demoted without a further promotion. That is the case if there are
// more than MaxVoters voters. It is also the case if enough voters remain, and they then tolerate more failures. That
// happens in a rolling update of three pods: with one or two dead voters, three live ones tolerate no failure.
func (p VoterPolicy) isDemotable(members []Member, dead Member) bool {
	voters := countVoters(members)
	seeds := 0
	for _, m := range members {
		if m.IsVoter && m.MayVote && m.ID != dead.ID {
			seeds++
		}
	}
	isEven := voters%2 == 0
	switch {
	case voters > p.MaxVoters:
		return true
	case p.MinVoters > 0: // new pods count, although they are not seeds yet
		needsAllAlive := countLiveVoters(members) <= Majority(voters)
		isSurplus := voters > p.MinVoters && (isEven || (needsAllAlive && dead.Exited))
		// Otherwise the next crash in a pair would be that of a majority.
		wasThirdOfPair := voters == MinFaultTolerant && dead.Exited
		return isSurplus || wasThirdOfPair
	}
	return isEven && seeds >= max(p.Seeds, MinFaultTolerant)
}

// Replaces reports whether the member id is involved in an unfinished replacement of a dead voter. A
// non-voter is involved if it could be promoted. A voter is involved if a dead voter is ready to be demoted.
func (p VoterPolicy) Replaces(members []Member, id transport.NodeID) bool {
	i := slices.IndexFunc(members, func(m Member) bool { return m.ID == id })
	if i < 0 || !slices.ContainsFunc(members, Member.isDeadVoter) {
		return false
	}
	if members[i].IsVoter {
		_, ok := p.demotableVoter(members)
		return ok
	}
	return members[i].MayVote && members[i].Available
}

func countVoters(members []Member) (n int) {
	for _, m := range members {
		if m.IsVoter {
			n++
		}
	}
	return n
}

func countLiveVoters(members []Member) (n int) {
	for _, m := range members {
		if m.IsVoter && !m.Dead {
			n++
		}
	}
	return n
}

// demoteBefore reports whether a should be demoted before b. zones holds the number of voters in each zone.
func demoteBefore(a, b *Member, zones map[string]int) bool {
	if a.MayVote != b.MayVote {
		return !a.MayVote
	}
	return cmp.Or(cmp.Compare(zones[b.Zone], zones[a.Zone]), compareBool(a.IsLeader, b.IsLeader),
		cmp.Compare(a.LastIndex, b.LastIndex), cmp.Compare(a.ID, b.ID)) < 0
}

// compareBool orders false before true.
func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// Candidate returns the member to promote next: the one with the longest log in the zone with the fewest voters.
// It returns false if no member is eligible.
func (p VoterPolicy) Candidate(members []Member) (best Member, ok bool) {
	zones := votersByZone(members)
	var candidates, nonSeeds []Member
	for _, m := range members {
		switch {
		case m.IsVoter:
		case m.Available && m.MayVote:
			candidates = append(candidates, m)
		case m.Available:
			nonSeeds = append(nonSeeds, m)
		}
	}
	if len(candidates) == 0 && countLiveVoters(members) < min(p.MinVoters, p.MaxVoters) {
		candidates = nonSeeds
	}
	if len(candidates) == 0 {
		return Member{}, false
	}
	return slices.MinFunc(candidates, func(a, b Member) int {
		return cmp.Or(cmp.Compare(zones[a.Zone], zones[b.Zone]), cmp.Compare(b.LastIndex, a.LastIndex),
			cmp.Compare(a.ID, b.ID))
	}), true
}

// improves reports whether replacing a voter with candidate would improve the set of voters.
func (p VoterPolicy) improves(members []Member, candidate Member) bool {
	if candidate.MayVote && slices.ContainsFunc(members, func(m Member) bool { return m.IsVoter && !m.MayVote }) {
		return true
	}
	zones := votersByZone(members)
	largest := 0
	for _, n := range zones {
		largest = max(largest, n)
	}
	return largest > zones[candidate.Zone]+1
}

// votersByZone counts the live voters in each zone. Dead voters are omitted, so that their zones look
// underrepresented and their successors are chosen from the same zones.
func votersByZone(members []Member) map[string]int {
	zones := make(map[string]int)
	for _, m := range members {
		if m.IsVoter && !m.Dead {
			zones[m.Zone]++
		}
	}
	return zones
}

// Dominant returns the zone whose loss would cost the quorum, and its number of voters. It returns "" if
// there is no such zone or the zones are unknown.
func Dominant(members []Member) (zone string, voters int) {
	all := 0
	zones := votersByZone(members)
	for _, n := range zones {
		all += n
	}
	for z, n := range zones {
		// Break ties by name, because two zones can each hold half of the voters.
		isLargest := n > voters || (n == voters && z < zone)
		if z != "" && all-n < Majority(all) && isLargest {
			zone = z
			voters = n
		}
	}
	return zone, voters
}
