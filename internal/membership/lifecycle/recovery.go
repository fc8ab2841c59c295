package lifecycle

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// RecoveryMode is the reason for a recovery.
type RecoveryMode uint8

// The modes. Their numbers are part of the wire format.
const (
	RecoverManual    RecoveryMode = iota // an operator requested it; the node starts as the only member
	RecoverClean                         // the surviving voters hold all acknowledged writes
	RecoverNewestLog                     // they may lack some, so the newest log wins, even a non-voter's
)

// consentTTL is how long a node that takes part in a recovery does not vote, or the old cluster could continue with
// its vote. It takes part in no other recovery of that cluster for as long, unless the first is aborted.
const consentTTL = 10 * time.Second

var (
	errHasLeader       = errors.New("group has a leader")
	errNewerLog        = errors.New("peer has a more recent log: call Recover there")
	errOtherRecovering = errors.New("another node is already recovering")
)

// recovery is the part of an attempt that only a recovery needs.
type recovery struct {
	mode       RecoveryMode
	required   []transport.NodeID      // must consent: the surviving voters, and nodes with a newer log
	prospects  []Peer                  // seeds without a cluster; they become candidates once all consent
	consenters []Peer                  // the responding members, whose consent it requests
	reserved   []transport.Incarnation // see [Consents]
	yielded    bool                    // this node later consented to another's recovery
}

// hasConsented reports whether this node takes part in another's recovery. That ends once it is in another cluster,
// which may need a recovery of its own.
func (m *Machine) hasConsented() bool {
	isInOtherCluster := m.cluster != 0 && m.cluster != m.consentedIn
	return !isInOtherCluster && m.since(m.consentedAt) < consentTTL
}

// considerRecovery starts a recovery, unless another is under way or too few seeds respond. In that case, requesting
// consent would only suspend voting while a missing voter may return.
func (m *Machine) considerRecovery(s *survey, voters []transport.NodeID, mode RecoveryMode) {
	seeds := s.peers(m.seeds().isSeed)
	hasQuorum := m.cfg.AnyMayVote || m.seeds().hasQuorum(seeds, nil)
	if !hasQuorum || !m.seeds().isListedMajority(seeds, s.Listing) {
		if m.since(m.leaderlessSince) >= warningDelay {
			m.warnf("cluster_leaderless", "cannot recover yet: as for a new cluster, %s", m.describeSearch(s))
		}
		return
	}
	if m.hasConsented() {
		return
	}
	if m.nextPromise.isHeld() {
		status := m.nextPromise.check(s)
		if status == promiseBinding || status == promiseUnused { // it is the next incarnation that would vote
			return
		}
	}
	required := slices.DeleteFunc(slices.Clone(voters), func(id transport.NodeID) bool { return !s.isAlive(id) })
	newer := s.peers(func(r Peer) bool { return r.Cluster == m.cluster && r.LastLog.After(m.local.LastLog) })
	required = append(required, idsOf(newer)...)
	m.attempt = attempt{
		Number:          m.lastAttempt,
		NextIncarnation: m.local.NewIncarnation,
		listing:         s.Listing,
		mode:            mode,
		required:        required,
		prospects:       s.peers(m.isCandidate),
	}
	m.startRecovery("the quorum is permanently lost")
}

func (m *Machine) forceRecovery() {
	switch {
	case m.state == Stopped:
		m.emit(Reply{Err: errStopping})
	case m.cluster == 0 || !m.local.HasState:
		m.emit(Reply{Err: errors.New("node holds no cluster data")})
	case m.state == Resuming: // a failed recovery would leave it in Leaderless, with voting still disabled
		m.emit(Reply{Err: errors.New("node is still starting")})
	case m.hasConsented():
		m.emit(Reply{Err: errOtherRecovering})
	default:
		m.attempt = attempt{mode: RecoverManual}
		m.startRecovery("an operator has requested it")
	}
}

func (m *Machine) startRecovery(reason string) {
	m.become(Recovering, reason)
	if m.local.Leader == m.cfg.Self { // it may have lost its quorum without noticing yet
		m.stepRecovering(LeaderProbed{})
	} else {
		m.emit(ProbeLeader{})
	}
}

// stepRecovering takes a recovery through its phases: make sure that it is needed, obtain the consent of all members
// that respond, and obtain promises from the seeds without a cluster.
func (m *Machine) stepRecovering(e Event) {
	if m.attempt.yielded {
		m.abortRecovery(errOtherRecovering)
		return
	}
	var err error
	switch e := e.(type) {
	case LeaderProbed:
		if e.Reachable {
			err = errHasLeader
		} else {
			m.poll(m.memberTargets()...)
		}
	case Polled:
		err = m.requestConsent(m.survey(&e))
	case Consents:
		err = m.handleConsents(e)
	case Promises:
		err = m.finishRecovery(m.promisedCandidates(e))
	}
	if err != nil {
		m.abortRecovery(err)
	}
}

func (m *Machine) abortRecovery(err error) {
	if m.attempt.mode == RecoverManual {
		m.emit(Reply{Err: err})
	}
	m.abortAttempt(Leaderless, err.Error())
}

// requestConsent requests the consent of every node of the cluster that responds. That includes nodes that this node's
// configuration does not list: it may be stale, and a node that was never admitted can take part in no other way. It
// fails without a request if the outcome is clear, because a consent suspends voting.
func (m *Machine) requestConsent(s *survey) error {
	members := s.peers(func(r Peer) bool { return r.Cluster == m.cluster })
	// With a common order, competitors meet early.
	slices.SortFunc(members, func(a, b Peer) int { return cmp.Compare(a.ID.Name(), b.ID.Name()) })
	// In this mode, any newer log may hold an acknowledged write, even that of a non-voter without the state.
	needsNewest := m.attempt.mode == RecoverNewestLog
	for _, r := range members {
		if r.LastLog.After(m.local.LastLog) && (needsNewest || s.canRecover(r, m.attempt.mode)) {
			return fmt.Errorf("%s: %w", r.ID.Name(), errNewerLog)
		}
	}
	to := idsOf(members)
	isMissing := func(id transport.NodeID) bool { return id != m.cfg.Self && !slices.Contains(to, id) }
	n := len(slices.DeleteFunc(slices.Clone(m.local.Voters), isMissing))
	voters := len(m.local.Voters)
	if n >= quorum.Majority(voters) && (m.attempt.mode == RecoverClean || s.canElect()) {
		return fmt.Errorf("%d of %d voters are reachable, which is a majority: no recovery is needed", n, voters)
	}
	if slices.ContainsFunc(m.attempt.required, isMissing) {
		return errors.New("cannot recover: a node that holds acknowledged writes is unreachable")
	}
	m.attempt.consenters = members
	m.emit(SuspendVoting{For: consentTTL},
		RequestConsent{to, m.attempt.mode, m.local.LastLog, m.attempt.NextIncarnation})
	return nil
}

func (m *Machine) handleConsents(e Consents) error {
	a := &m.attempt
	a.reserved = e.Reserved
	switch {
	case e.Err != nil:
		return e.Err
	case a.mode == RecoverManual:
		a.NextIncarnation = m.local.NewIncarnation
		m.recover(Recover{Cluster: m.local.NewCluster}, nil)
	default:
		a.candidates = a.prospects
		m.emit(RequestPromises{To: idsOf(a.candidates), Attempt: a.Attempt})
	}
	return nil
}

// finishRecovery recovers if the participants, the seeds that promised or consented, are a bootstrap quorum. Otherwise
// the remaining seeds could bootstrap a second cluster. members are those that promised.
func (m *Machine) finishRecovery(members []Peer) error {
	a := &m.attempt
	participants := slices.Concat(members, a.consenters)
	hasQuorum := m.cfg.AnyMayVote || m.seeds().hasQuorum(participants, slices.Concat(a.consenters, a.candidates))
	if !hasQuorum || !m.seeds().isListedMajority(participants, a.listing) {
		return errors.New("too few seeds are reachable for a recovery")
	}
	for i, r := range a.consenters {
		if next := a.reserved[i]; next != 0 && m.seeds().isSeed(r) { // otherwise it joins later
			r.ID = transport.NewNodeID(r.ID.Name(), next)
			members = append(members, r)
		}
	}
	m.recover(Recover{Cluster: m.local.Successor}, members)
	return nil
}

func (m *Machine) recover(r Recover, members []Peer) {
	m.recoveredAs = m.attempt.NextIncarnation
	m.nextPromise = promise{}
	r.Configuration = m.cfg.initialConfiguration(transport.NewNodeID(m.cfg.Self.Name(), m.recoveredAs), members)
	r.Survivors = append([]transport.NodeID{m.cfg.Self}, idsOf(m.attempt.consenters)...)
	m.become(Stopped, "recovering as cluster "+r.Cluster.String())
	m.emit(r)
}

// handleConsent consents to a peer's recovery, unless the cluster has a leader or this node has more to offer. A
// consenting node drops its data once the new cluster exists, and takes part in it as its next incarnation.
func (m *Machine) handleConsent(q ConsentRequest) Reply {
	ours := m.local.LastLog
	theirs := q.From.LastLog
	logCounts := m.isVoter() || q.Mode != RecoverClean || m.local.hasChangeAfter(theirs)
	// Even without the state, a voter's log may prove that the sender lacks an acknowledged write.
	guardsWrites := m.isVoter() && q.Mode != RecoverManual
	mayObject := (m.local.HasState && logCounts) || guardsWrites
	// This node's log may be too old to list the sender, or empty, or end with a removal that was not committed.
	isMember := slices.Contains(m.local.Members, q.From.ID) ||
		(m.cluster != 0 && q.From.Cluster == m.cluster && !ours.After(theirs))
	competes := m.state == Recovering && !m.attempt.yielded
	winsTie := ours == theirs && m.cfg.Self.Name() < q.From.ID.Name()
	switch {
	case m.state == Stopped:
		return Reply{Err: errStopping}
	case q.LeaderReachable:
		return Reply{Err: errHasLeader}
	case mayObject && ours.After(theirs):
		return Reply{Err: errNewerLog}
	case !isMember:
		return Reply{Err: errors.New("node is not a member")}
	case competes && mayObject && winsTie, m.hasConsented() && m.consentedTo != q.From.ID.Incarnation():
		return Reply{Err: errOtherRecovering}
	}
	m.attempt.yielded = m.state == Recovering
	m.consentedTo = q.From.ID.Incarnation()
	m.consentedIn = m.cluster
	m.consentedAt = m.now
	m.emit(SuspendVoting{For: consentTTL})
	if q.From.NextIncarnation == 0 {
		return Reply{}
	}
	m.nextPromise = promise{
		to:          transport.NewNodeID(q.From.ID.Name(), q.From.NextIncarnation),
		seedsDiffer: !m.seeds().hasSameSeeds(q.From),
		unconfirmed: true,
	}
	// A data directory chooses its own incarnations. That of a closing node would be a voter that never starts.
	if !m.cfg.Durable && !q.Closing {
		m.nextPromise.reserved = m.local.NewIncarnation
	}
	return Reply{Reserved: m.nextPromise.reserved}
}
