package placement

import (
	"fmt"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
)

// describe formats an event. To keep the search fast, it does so only while tracing a violation.
func (m *model) describe(format string, args ...any) string {
	if !m.tracing {
		return ""
	}
	return fmt.Sprintf(format, args...)
}

// events calls emit with every event that is enabled in s, the resulting state, and the invariant that the
// event violates, if any.
func (m *model) events(s *state, emit func(event string, next *state, violation string)) {
	for n := range m.nodes {
		if s.dead.has(n) {
			continue
		}
		if r := &s.replicas[n]; r.epoch != 0 && !r.stopped {
			m.replicate(s, n, emit)
			if r.epoch == s.newest && int(s.newest) < m.epochs {
				next := *s
				next.replicas[n].stopped, next.replicas[n].isLeader = true, false
				emit(m.describe("%c stops with its log of %d entries", 'A'+n, r.length), &next, "")
			}
		}
		for g := s.applied[n] + 1; g <= s.newest; g++ { // a node that installs a snapshot skips rows
			next := *s
			next.apply(n, g)
			emit(m.describe("%c applies the row of epoch %d", 'A'+n, g), &next, "")
		}
		if (s.dead | s.unreachable).size() < m.failures {
			next := *s
			next.dead |= 1 << n
			next.unreachable &^= 1 << n
			next.replicas[n].isLeader = false
			emit(m.describe("%c dies", 'A'+n), &next, "")
			if !s.unreachable.has(n) {
				next := *s
				next.unreachable |= 1 << n
				emit(m.describe("%c becomes unreachable", 'A'+n), &next, "")
			}
		}
	}
	if int(s.newest) < m.epochs {
		m.decide(s, emit)
	}
	if d := s.decided; d.epoch == s.newest {
		next := *s
		violation := next.startEpoch(d)
		emit(m.describe("epoch %d starts with %v", next.newest, d.voters), &next, violation)
	}
}

// replicate emits node n's Raft events within an epoch.
func (m *model) replicate(s *state, n int, emit func(string, *state, string)) {
	r := &s.replicas[n]
	voters := s.voters[r.epoch]
	if !r.isLeader {
		m.elect(s, n, emit)
		return
	}
	if int(s.writes) < m.writes {
		next := *s
		next.writes++
		if next.replicas[n].append(r.fullTerm(), next.writes) {
			emit(m.describe("%c logs write %d", 'A'+n, next.writes), &next, "")
		}
	}
	var confirmed nodes
	for f := range m.nodes {
		to := &s.replicas[f]
		isNew := !voters.has(f) && to.epoch == 0 && s.applied[f] == r.epoch
		if to.epoch != r.epoch && !isNew {
			continue
		}
		if to.term == r.term && to.raftLog == r.raftLog {
			confirmed |= 1 << f // even if the node has died or stopped since
		} else if !s.dead.has(f) && !to.stopped && to.term <= r.term && f != n {
			next := *s
			next.replicas[f] = replica{epoch: r.epoch, term: r.term, raftLog: r.raftLog}
			emit(m.describe("%c receives the log of %c", 'A'+f, 'A'+n), &next, "")
		}
	}
	if confirmed.isMajority(voters) && (s.committed.length < r.length || s.committed.prefix(r.length) != r.raftLog) {
		next := *s
		violation := next.commit(r)
		emit(m.describe("%c commits %d entries", 'A'+n, r.length), &next, violation)
	}
}

// commit records what a leader has committed, and returns the violated invariant, if any.
func (s *state) commit(r *replica) string {
	common := min(s.committed.length, r.length)
	switch {
	case r.epoch < s.newest:
		return "an epoch commits an entry after its successor has started"
	case s.committed.prefix(common) != r.prefix(common):
		return "two leaders have committed different entries"
	}
	s.committed = r.raftLog
	return ""
}

func (m *model) elect(s *state, n int, emit func(string, *state, string)) {
	r := &s.replicas[n]
	var votes nodes
	for f := range m.nodes {
		if to := &s.replicas[f]; s.voters[r.epoch].has(f) && !s.dead.has(f) && to.epoch == r.epoch &&
			!to.stopped && r.end().Compare(to.end()) >= 0 {
			votes |= 1 << f
		}
	}
	for set := votes; set != 0; set = (set - 1) & votes {
		if !set.has(n) || !set.isMajority(s.voters[r.epoch]) {
			continue
		}
		term := r.term
		for f := range m.nodes {
			if set.has(f) {
				term = max(term, s.replicas[f].term)
			}
		}
		if int(term) >= m.elections {
			continue
		}
		next := *s
		for f := range m.nodes {
			if set.has(f) {
				next.replicas[f].term, next.replicas[f].isLeader = term+1, f == n
			}
		}
		if next.replicas[n].append(next.replicas[n].fullTerm(), 0) {
			emit(m.describe("%v elect %c", set, 'A'+n), &next, "")
		}
	}
}

// decide emits the metadata leader's events. The leader waits until every reachable voter has stopped.
func (m *model) decide(s *state, emit func(string, *state, string)) {
	reached := nodes(1<<m.nodes-1) &^ s.dead &^ s.unreachable
	if !s.allStopped(reached & s.voters[s.newest]) {
		return
	}
	row, reports := s.reports(reached)
	if len(reports) == 0 {
		return
	}
	for want := reached; want != 0; want = (want - 1) & reached {
		if want.size() != min(m.replicas, reached.size()) {
			continue
		}
		if r, ok := m.next(row, want.names(), reports); ok {
			next := *s
			next.decided = decision{s.newest, setOf(r.Voters), s.prefixAt(r.Start)}
			emit(m.describe("a metadata leader that wants %v chooses %v", want, next.decided.voters), &next, "")
		}
	}
}

// prefixAt returns the prefix of a stopped replica's log that extends to end.
func (s *state) prefixAt(end protocol.LogPosition) raftLog {
	for n := range maxNodes {
		if r := &s.replicas[n]; r.epoch == s.newest && r.stopped && uint64(r.length) >= end.Index {
			if part := r.prefix(uint8(end.Index)); part.end() == end {
				return part
			}
		}
	}
	panic("no node has stopped with this log")
}

// startEpoch writes a row, and returns the violated invariant, if any.
func (s *state) startEpoch(d decision) string {
	violation := ""
	if d.start.length < s.committed.length || d.start.prefix(s.committed.length) != s.committed {
		violation = "the next epoch lacks a committed entry"
	}
	s.newest++
	s.voters[s.newest], s.start[s.newest], s.committed = d.voters, d.start.length, d.start
	s.decided = decision{}
	return violation
}
