package lifecycle

import (
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// A replica is a node's share of a simplified Raft, in which an election is atomic, and so is a round of replication.
type replica struct {
	cluster        transport.ClusterID
	log            log
	term           uint64
	leader         transport.NodeID
	votingDisabled bool
	suspendedUntil time.Time
	refused        []transport.NodeID // see [VoterHealth.HasRefused]
}

// A log is represented by its last position, and by the state that its entries add up to.
type log struct {
	last            protocol.LogPosition
	members, voters []transport.NodeID
	pending         uint64 // see [Observed.PendingChange]
	writes          uint64 // a set of bits
	replaced        []transport.ClusterID
}

func (n *node) leads() bool { return n != nil && n.running && n.leader == n.ID }
func (n *node) appendEntry() {
	n.log.last = protocol.LogPosition{Index: n.log.last.Index + 1, Term: n.term}
}

func (n *node) appendChange() {
	n.appendEntry()
	n.log.pending = n.log.last.Index
}

func (w *world) configure(n *node, c Configuration) {
	w.clusters++
	w.notePromises(c)
	n.log.voters, n.log.members = c.Voters, slices.Concat(c.Voters, c.NonVoters)
	n.appendChange()
}

// send returns the recipient of a Raft message from n, or nil if it drops the message.
func (w *world) send(n *node, id transport.NodeID) *node {
	to := w.reach(n, id)
	if to != nil && to.cluster != n.cluster {
		w.step(to, RaftMessage{From: n.ID.Incarnation(), Cluster: n.cluster})
	}
	if to == nil || to.cluster != n.cluster {
		return nil
	}
	n.refused, to.refused = without(n.refused, id), without(to.refused, n.ID)
	return to
}

// runRaft gives a node's replica one turn: it leads, follows or campaigns.
func (w *world) runRaft(n *node) {
	if !n.leads() && !w.reach(n, n.leader).leads() {
		n.leader = ""
		if n.running && !n.has(paused) {
			w.campaign(n)
		}
	}
	if !w.replicate(n) {
		return
	}
	for i, id := range n.log.voters { // an incarnation is removed once its successor votes
		if slices.Contains(names(n.log.voters[i+1:]), id.Name()) {
			n.removeMember(id)
			break
		}
	}
	for _, addr := range w.seedAddrs(n) {
		if to, _ := w.dial(n, addr); to != nil {
			to.machine.Step(w.now, StatusRequest{From: n.ID, Cluster: n.cluster})
		}
	}
}

func (w *world) mayVote(n *node) bool { return !n.votingDisabled && !w.now.Before(n.suspendedUntil) }

func (w *world) campaign(n *node) {
	if !w.mayVote(n) || !slices.Contains(n.log.voters, n.ID) {
		return
	}
	var votes []*node
	term := n.term
	for _, id := range n.log.voters {
		v := w.send(n, id)
		if v != nil && w.mayVote(v) && !v.log.last.After(n.log.last) && !w.reach(v, v.leader).leads() {
			votes, term = append(votes, v), max(term, v.term)
		}
	}
	if len(votes) >= quorum.Majority(len(n.log.voters)) {
		for _, v := range votes {
			v.term = term + 1
		}
		n.leader = n.ID
		n.appendEntry()
	}
}

// replicate sends a leader's log to all members, and reports whether it is committed. If not, the leader steps down.
func (w *world) replicate(l *node) bool {
	if !l.leads() {
		return false
	}
	acks := 0
	for _, id := range l.log.members {
		if n := w.send(l, id); n != nil && n.term <= l.term {
			n.log, n.term, n.leader = l.log, l.term, l.ID
			if slices.Contains(l.log.voters, id) {
				acks++
			}
		}
	}
	if acks < quorum.Majority(len(l.log.voters)) {
		l.leader = ""
		return false
	}
	l.log.pending = 0 // the followers learn of the commit in the next round
	w.noteCommit(l)
	return true
}

// hasQuorum reports whether l could commit a write now.
func (w *world) hasQuorum(l *node) bool {
	acks := 0
	for _, id := range l.log.voters {
		if n := w.reach(l, id); n != nil && n.cluster == l.cluster && n.term <= l.term {
			acks++
		}
	}
	return l.leads() && acks >= quorum.Majority(len(l.log.voters))
}

func (w *world) reachesLeader(n *node) bool {
	return slices.ContainsFunc(w.nodes, func(l node) bool {
		return l.cluster == n.cluster && w.reach(n, l.ID).leads()
	})
}

// write reports whether l has committed a new write.
func (w *world) write(l *node) bool {
	l.log.writes |= 1 << w.writes
	w.writes++
	l.appendEntry()
	return w.replicate(l)
}

// As in Raft, a leader changes the configuration by one server at a time, and only once its log is committed.

func (w *world) addMember(l, n *node) {
	if w.replicate(l) && l.cluster == n.cluster && !slices.Contains(l.log.members, n.ID) {
		l.log.members = with(l.log.members, n.ID)
		l.appendChange()
	}
}

func (w *world) promote(l, n *node) (votersFull bool) {
	if !w.replicate(l) || slices.Contains(l.log.voters, n.ID) {
		return false
	}
	mayVote := l.policy.AnyMayVote || n.machine.Status().IsSeed || len(l.log.voters) < l.policy.Voters.MinVoters
	returns := slices.Contains(names(l.log.voters), n.ID.Name())
	if !returns && (!mayVote || len(l.log.voters) >= l.policy.Voters.MaxVoters) {
		return true
	}
	l.setVoters(with(l.log.voters, n.ID))
	return false
}

func (n *node) setVoters(voters []transport.NodeID) {
	n.log.voters = voters
	n.appendChange()
}

func (n *node) removeMember(id transport.NodeID) {
	n.log.members, n.log.voters = without(n.log.members, id), without(n.log.voters, id)
	n.appendChange()
}
