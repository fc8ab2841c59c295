package histories

import (
	"slices"
	"time"
)

// This file lists those known faults of docs/design/evidence.md that a history reports. A nightly search uses new
// seeds, so it must recognize them by their cause and their effect. Delete a fault once it is fixed.
//
// A known fault is no excuse. It is a violation like any other, unless the search has the flag -known. But it does not
// end the checks of its history, so that it cannot hide another violation.

// The known faults. ../findings.txt has the seeds that have shown them.
const (
	// See knownSplit.
	unmergedExtras = "unlisted nodes with data directories took names from stale DNS, and their cluster did not merge"
	// See knownLoss.
	youngerWon = "a voter with a name from stale DNS left during a merge, so the older cluster lost its quorum"
	// See knownBootstrap.
	seedCountedTwice = "an unlisted node took the alias of a seed from stale DNS, and a bootstrap counted both"
	// See knownDelay.
	falseVoterAwaited = "an unlisted node took a name from stale DNS, voted and exited, so the cluster healed late"
	// See knownDelay.
	voterChangeMissed = "the quorum died, and a survivor had missed a change of voters, so the cluster healed late"
)

// By how much the last two faults may exceed the limit of a recovery.
const (
	falseVoterDelay  = 10 * time.Second
	voterChangeDelay = 30 * time.Second
)

// finding is a violation that is a known fault.
type finding struct{ fault, text string }

// setAside records a violation if it is a known fault, and reports whether it is. fault is empty if not.
func (w *world) setAside(fault, text string) bool {
	if fault == "" {
		return false
	}
	w.finding.CompareAndSwap(nil, &finding{fault, text})
	return true
}

// tookName reports whether n had the name of another seed in its ID at the given time, and stale DNS can explain that.
// The caller holds mu.
func (n *node) tookName(id string, at time.Duration) bool {
	isOtherSeed := func(seed *node) bool { return seed != n && seed.isNamedIn(id) }
	return slices.ContainsFunc(n.nodes, isOtherSeed) && slices.ContainsFunc(n.staleDNS, span{0, at}.overlaps)
}

// falseSeeds returns the unlisted nodes that took part in a bootstrap under a seed's name. The caller holds mu.
func (f *formation) falseSeeds() []*node {
	return slices.DeleteFunc(slices.Clone(f.participants), func(n *node) bool {
		return !n.extra || !n.tookName(f.ids[n], f.at)
	})
}

// knownSplit returns the known fault, if any, for which [service.judgeSplit] has returned reason. The caller holds mu.
func (s *service) knownSplit(evidence split, reason string) string {
	if !s.durable || reason != notMerged {
		return ""
	}
	for _, cluster := range evidence.clusters {
		if len(s.formations[cluster].falseSeeds()) >= 2 {
			return unmergedExtras
		}
	}
	return ""
}

// knownLoss returns the known fault, if any, for which the final cluster lacks a write. The caller holds mu.
func (s *service) knownLoss(lost write, final string) string {
	for _, m := range s.merges {
		older, younger := m.clusters[0], m.clusters[1]
		if !contains(s.lineage(older), lost.cluster) || !contains(s.lineage(final), younger) {
			continue
		}
		leftDuringMerge := func(v view) bool {
			wasVoter := s.clusterOf(v) == older && slices.Contains(v.voters, v.id)
			isDuringMerge := s.formations[younger].at <= v.at && v.at <= m.to+maxLag
			return wasVoter && isDuringMerge && v.node.tookName(v.id, v.at) && s.costQuorum(v)
		}
		if slices.ContainsFunc(s.duplicates, leftDuringMerge) {
			return youngerWon
		}
	}
	return ""
}

// costQuorum reports whether no quorum ran after the incarnation whose last view is v. The caller holds mu.
func (s *service) costQuorum(v view) bool {
	survivors := slices.DeleteFunc(slices.Clone(v.voters), func(id string) bool {
		return id == v.id || slices.ContainsFunc(s.exits, func(e exit) bool { return e.id == id && e.at <= v.at })
	})
	return v.lacksQuorum(survivors)
}

// knownBootstrap returns the known fault, if any, for which a bootstrap left out a majority of a list of seeds. It left
// out the given number of them. The caller holds mu.
func (f *formation) knownBootstrap(leftOut, seeds int) string {
	for _, n := range f.falseSeeds() {
		isOwner := func(seed *node) bool { return seed.isNamedIn(f.ids[n]) }
		if slices.ContainsFunc(f.participants, isOwner) {
			leftOut--
		}
	}
	if 2*leftOut > seeds {
		return ""
	}
	return seedCountedTwice
}

// knownDelay returns the known fault, if any, for which a recovery is late, and by how much it may then be. Its
// arguments are those of [service.recoveryLimit].
func (s *service) knownDelay(repaired time.Duration, ids []string) (fault string, delay time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	views := s.viewsSince(repaired, ids)
	for _, v := range views {
		if !v.lacksQuorum(ids) {
			continue
		}
		seesOtherVoters := func(other view) bool {
			isSame := slices.Equal(slices.Sorted(slices.Values(other.voters)), slices.Sorted(slices.Values(v.voters)))
			return other.node != v.node && s.clusterOf(other) == s.clusterOf(v) && !isSame
		}
		if v.countMissing(ids, hasSameName) > 0 && slices.ContainsFunc(views, seesOtherVoters) {
			return voterChangeMissed, voterChangeDelay
		}
		isFalseVoter := func(e exit) bool {
			return e.node.extra && slices.Contains(v.voters, e.id) && e.node.tookName(e.id, e.at)
		}
		if slices.ContainsFunc(s.exits, isFalseVoter) {
			fault, delay = falseVoterAwaited, falseVoterDelay
		}
	}
	return fault, delay
}
