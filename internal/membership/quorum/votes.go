package quorum

import (
	"cmp"
	"slices"
)

// Member is a member of a cluster, as far as the distribution of votes depends on it.
type Member struct {
	ID     string
	Zone   string // empty: not known
	Votes  bool
	Leads  bool
	Listed bool // the list of members allows it a vote
	// Answers is set if the member answers and stays. A member without a vote must also have caught
	// up.
	Answers bool
	Dead    bool   // silent for so long that the quorum should not depend on it; implies !Answers
	Last    uint64 // the last entry of its log
}

// Electorate has the limits for the votes of a cluster.
type Electorate struct {
	Max int // voters
	// Enough is the number of listed voters with which the others are not needed any more.
	Enough int
	// Least is the number of voters below which members beyond the list vote as well. It is for
	// name servers: a new pod can be there before its address, and its predecessors may all be gone
	// by then.
	Least int
	// Seeds is the number of nodes that the seeds can stand for. The bootstrap quorum is sized for
	// that many voters, or for Max if that is less, so no demotion leaves fewer.
	Seeds int
}

// Change is a change of the votes. At most one of its fields is set.
type Change struct {
	Give string // the ID of a member that gets a vote
	Take string // the ID of a member that gives up its vote. A leader hands over before
}

// Next returns the next change that makes the votes better, no change if they are as good as
// possible.
//
// Listed members vote, and none of them beyond the list: nobody would start such a node again after
// its death, and it would count as a missing voter. The votes are in as many zones as possible, so
// that the cluster survives the loss of a zone. To move a vote, the new voter gets its vote first.
//
// While a voter is silent, no live voter is demoted, because the quorum may need it. Once the silent
// voter is dead, replacing it takes precedence over all other changes.
func (e Electorate) Next(members []Member) Change {
	if slices.ContainsFunc(members, Member.isDeadVoter) {
		return e.replace(members)
	}
	voters, listed, silent := 0, 0, false
	for _, m := range members {
		if m.Votes {
			voters++
			silent = silent || !m.Answers
			if m.Listed && m.Answers {
				listed++
			}
		}
	}
	if to, ok := e.Heir(members); ok && (voters < e.Max || voters == e.Max && !silent && e.improves(members, to)) {
		return Change{Give: to.ID}
	}
	if silent {
		return Change{}
	}
	surplus := voters > e.Max
	var last *Member
	zones := votesByZone(members)
	for i, m := range members {
		if !m.Votes || m.Listed && !surplus || !m.Listed && !surplus && listed < e.Enough {
			continue
		}
		if last == nil || less(&m, last, zones) {
			last = &members[i]
		}
	}
	if last == nil {
		return Change{}
	}
	return Change{Take: last.ID}
}

func (m Member) isDeadVoter() bool { return m.Votes && m.Dead }

// replace returns the next step in replacing a dead voter: promote a successor, then demote it.
//
// Demoting first would allow a split brain. Of five seeds, d and e are partitioned away and demoted,
// so a and b are a quorum. Then c, d and e restart out of their reach, and bootstrap a second
// cluster.
func (e Electorate) replace(members []Member) Change {
	dead, demotable := e.demotable(members)
	successor, promotable := e.Heir(members)
	switch {
	case promotable && countVoters(members) <= e.Max:
		return Change{Give: successor.ID}
	case demotable:
		return Change{Take: dead.ID}
	}
	return Change{}
}

// demotable returns a dead voter whose successor is already a voter. That is the case above Max
// voters. It is also the case with an even number above Seeds, as in a rolling update of three pods:
// four voters with a dead one tolerate no failure, and the three live ones alone tolerate one.
func (e Electorate) demotable(members []Member) (dead Member, ok bool) {
	voters, seeds := countVoters(members), 0
	for _, m := range members {
		if m.isDeadVoter() && (!ok || dead.Listed && !m.Listed) {
			dead, ok = m, true
		}
		if m.Votes && m.Listed {
			seeds++
		}
	}
	if dead.Listed {
		seeds--
	}
	return dead, ok && (voters > e.Max || voters%2 == 0 && seeds >= max(e.Seeds, minElectorate))
}

// Replaces reports whether a member has a part in an unfinished replacement of a dead voter: it is a
// non-voter that could be promoted, or a voter while a dead one has yet to be demoted.
func (e Electorate) Replaces(members []Member, id string) bool {
	i := slices.IndexFunc(members, func(m Member) bool { return m.ID == id })
	if i < 0 || !slices.ContainsFunc(members, Member.isDeadVoter) {
		return false
	}
	if members[i].Votes {
		_, ok := e.demotable(members)
		return ok
	}
	return members[i].Listed && members[i].Answers
}

func countVoters(members []Member) (n int) {
	for _, m := range members {
		if m.Votes {
			n++
		}
	}
	return n
}

// less reports whether a gives up its vote before b.
func less(a, b *Member, zones map[string]int) bool {
	if a.Listed != b.Listed {
		return !a.Listed
	}
	return cmp.Or(cmp.Compare(zones[b.Zone], zones[a.Zone]), order(a.Leads, b.Leads), cmp.Compare(a.Last, b.Last),
		cmp.Compare(a.ID, b.ID)) < 0
}

// order sorts false before true.
func order(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// Heir returns the member that gets the next vote: one in the zone with the fewest votes, and there
// the one with the most complete log. It returns false if no member can have a vote.
func (e Electorate) Heir(members []Member) (heir Member, ok bool) {
	zones := votesByZone(members)
	var candidates, beyond []Member
	for _, m := range members {
		switch {
		case m.Votes:
		case m.Answers && m.Listed:
			candidates = append(candidates, m)
		case m.Answers:
			beyond = append(beyond, m)
		}
	}
	if len(candidates) == 0 && countVoters(members) < min(e.Least, e.Max) {
		candidates = beyond
	}
	if len(candidates) == 0 {
		return Member{}, false
	}
	return slices.MinFunc(candidates, func(a, b Member) int {
		return cmp.Or(cmp.Compare(zones[a.Zone], zones[b.Zone]), cmp.Compare(b.Last, a.Last), cmp.Compare(a.ID, b.ID))
	}), true
}

// improves reports whether the votes are better if one moves to a member.
func (e Electorate) improves(members []Member, to Member) bool {
	if to.Listed && slices.ContainsFunc(members, func(m Member) bool { return m.Votes && !m.Listed }) {
		return true
	}
	zones := votesByZone(members)
	most := 0
	for _, n := range zones {
		most = max(most, n)
	}
	return most > zones[to.Zone]+1
}

// votesByZone leaves out dead voters, so that a successor is preferably chosen from their zones.
func votesByZone(members []Member) map[string]int {
	zones := make(map[string]int)
	for _, m := range members {
		if m.Votes && !m.Dead {
			zones[m.Zone]++
		}
	}
	return zones
}

// Dominant returns the zone without which the others have no majority, and how many votes it has.
// It returns no zone if there is none, or if the zones are not known.
func Dominant(members []Member) (zone string, votes int) {
	all, zones := 0, votesByZone(members)
	for _, n := range zones {
		all += n
	}
	for z, n := range zones {
		// Two zones can have half of the votes each.
		if z != "" && all-n < Majority(all) && (n > votes || n == votes && z < zone) {
			zone, votes = z, n
		}
	}
	return zone, votes
}
