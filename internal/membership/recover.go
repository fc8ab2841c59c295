package membership

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/membership/failover"
	"github.com/inelpandzic/imdgo/internal/membership/lifecycle"
	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// After the loss of a majority, an operator can make one node recover without the missing voters; see
// [Member.RequestRecovery]. That node starts a new cluster with its own data. The other nodes learn that
// their cluster was replaced. They drop their data and join, unless the old cluster has a leader again.

// A cluster can also recover unattended. If at most half of its voters have lost their data, the survivors
// together hold all acknowledged writes. The one with the newest log recovers, provided that a recovery
// quorum takes part: as many seeds as a bootstrap requires. They become the voters of the new cluster.
//
// The recovery quorum prevents a split brain. Scenario: A, B and C are the seeds. B restarts, and C
// recovers alone. A network partition isolates C before A and B are promoted. They are a majority of the
// seeds, and bootstrap a second cluster.

// ErrRecover is returned by [Member.Run] if the node must restart as the first member of a recovered cluster.
var ErrRecover = errors.New("node is recovering without the missing voters")

const (
	// maxReplaced is the maximum number of replaced clusters that a node remembers.
	maxReplaced = 16
	// consentTTL is how long a node that consented to another's recovery refrains from its own.
	consentTTL = 10 * time.Second
)

// recovery holds a process's recovery state.
type recovery struct {
	mu          sync.Mutex            // guards the fields below
	active      bool                  // this node is recovering
	consentedTo transport.Incarnation // the node to whose recovery this one consented
	consentedAt time.Time             // when it consented
	promise     promise               // made to the recovering node; kept when this node rejoins
	// reservedIncarnation is the incarnation (node identity) that this node will use in the recovered
	// cluster, or 0.
	reservedIncarnation transport.Incarnation
	recoveredAs         transport.Incarnation // the incarnation in which this process last recovered
	replacedClusters    []transport.ClusterID // the clusters that the node's cluster replaced
	splitBrain          []transport.ClusterID // the clusters that replaced this node's cluster while it kept running

	minVersion atomic.Uint64 // lower bound for the next cache entry version; 0 before any recovery
}

// Replaced returns the clusters that this node's cluster replaced.
func (p *Process) Replaced() []transport.ClusterID {
	p.recovery.mu.Lock()
	defer p.recovery.mu.Unlock()
	return slices.Clone(p.recovery.replacedClusters)
}

// AddReplaced records clusters that this node's cluster replaced.
func (p *Process) AddReplaced(clusters ...transport.ClusterID) {
	p.recovery.mu.Lock()
	defer p.recovery.mu.Unlock()
	p.recovery.replacedClusters = appendClusters(p.recovery.replacedClusters, clusters)
}

// SplitBrain returns the clusters that replaced this node's cluster while it kept running.
func (p *Process) SplitBrain() []transport.ClusterID {
	p.recovery.mu.Lock()
	defer p.recovery.mu.Unlock()
	return slices.Clone(p.recovery.splitBrain)
}

// AddSplitBrain records clusters that were created to replace this node's cluster, although it kept
// running. It reports whether any of them is new.
//
// Scenario: a network partition isolates one of five nodes, and an operator calls Recover on it. The other
// four keep running. When they are later leaderless for a few seconds, they must not conclude that their
// cluster was replaced.
func (p *Process) AddSplitBrain(clusters ...transport.ClusterID) bool {
	p.recovery.mu.Lock()
	defer p.recovery.mu.Unlock()
	before := len(p.recovery.splitBrain)
	p.recovery.splitBrain = appendClusters(p.recovery.splitBrain, clusters)
	return len(p.recovery.splitBrain) > before
}

// appendClusters adds the missing clusters to list, and drops the oldest beyond maxReplaced.
func appendClusters(list, clusters []transport.ClusterID) []transport.ClusterID {
	for _, c := range clusters {
		if !slices.Contains(list, c) {
			list = append(list, c)
		}
	}
	return slices.Clone(list[max(0, len(list)-maxReplaced):])
}

// RecoveryPlan describes the cluster that a recovery starts.
type RecoveryPlan struct {
	Identity *group.Identity
	Voters   []raft.Server // the initial configuration, including non-voters
	// Survivors lists the server IDs of this node and of the members that consented.
	Survivors []string
	// Protocol is the highest protocol version that all of Voters support. The new cluster must start at
	// this version. It could not downgrade later through a log entry, because a voter must be able to
	// decode the snapshot before it can acknowledge that entry.
	Protocol uint8
}

// survivorsOf returns the server IDs of this node and of the members that consented to its recovery.
func survivorsOf(self raft.ServerID, agreed []RecoverResponse) []string {
	ids := []string{string(self)}
	for _, r := range agreed {
		ids = append(ids, string(transport.Address(r.Name, r.Incarnation)))
	}
	return ids
}

// RecoveryMode is the reason for a recovery.
type RecoveryMode uint8

const (
	recoverManual  RecoveryMode = iota // an operator called Recover
	recoverClean                       // the surviving voters hold all acknowledged writes
	recoverUnclean                     // they may lack some, so the newest log wins, even a non-voter's
)

// newRecoveryPlan returns a plan for a cluster with the given ID, in which this node is the only voter.
func (js *joinedState) newRecoveryPlan(cluster transport.ClusterID) *RecoveryPlan {
	id := group.NewRecoveredIdentity(js.cfg.Address, cluster)
	return &RecoveryPlan{
		Identity: id,
		Voters:   []raft.Server{group.Server(id.Name, id.Incarnation)},
		Protocol: protocol.Newest,
	}
}

// RecoveryPlan returns the cluster that this node starts after ErrRecover.
func (m *Member) RecoveryPlan() *RecoveryPlan { return m.joinedState.recoveryPlan.Load() }

// RequestRecovery requests all members' consent to this node's recovery without the unresponsive voters. If
// none objects, it returns nil, and Run returns ErrRecover.
func (m *Member) RequestRecovery(ctx context.Context) error {
	if m.metadata.Cluster() == 0 || !m.metadata.HasState() {
		return errors.New("node holds no cluster data")
	}
	if err := m.cfg.Process.recovery.start(); err != nil {
		return err
	}
	agreed, err := m.joinedState.requestConsent(ctx, nil, RecoverRequest{Mode: recoverManual})
	if err != nil {
		m.cfg.Process.recovery.stop()
		return err
	}
	if !m.cfg.Process.recovery.isActive() {
		return errors.New("another node is already recovering")
	}
	next := m.joinedState.newRecoveryPlan(transport.NewClusterID())
	next.Survivors = survivorsOf(m.metadata.ServerID(), agreed)
	m.joinedState.recoveryPlan.Store(next)
	m.joinedState.recovering.Store(true)
	m.LeaderChanged()
	return nil
}

// requestConsent requests all nodes' consent to this node's recovery, and returns the responses of those that
// consent. It fails if one of survivors, the voters known to hold data, is unresponsive. If a majority of the
// voters responds to a poll, no recovery is needed. It then fails without requesting consent, because a node
// that consents stops voting in the old cluster for a while.
//
// This node's configuration may be stale, so it also contacts seeds that are not in it. Scenario: a network
// partition isolates C, which is removed. A and B restart one after the other, and then B crashes. C still
// considers itself a voter, and would recover without the acknowledged writes that A holds.
func (js *joinedState) requestConsent(ctx context.Context, survivors []string,
	q RecoverRequest) (agreed []RecoverResponse, err error) {
	ctx, cancel := context.WithTimeout(ctx, rpcTimeout)
	defer cancel()
	// Check that no leader is reachable. Skip the check if this node leads: it may have lost its majority
	// without noticing yet.
	if !js.metadata.IsLeader() && js.detector.HasLeader(ctx) {
		return nil, failover.ErrHasLeader
	}
	p := js.peers.poll(ctx, js.seeds.allAddresses(ctx))
	lastLog := js.metadata.LastPosition()
	responsive := make(map[string]string) // addresses by server ID
	for addr, r := range p.responses {
		id := transport.Address(r.Name, r.Incarnation)
		switch {
		case r.Cluster != js.metadata.Cluster() || r.Incarnation == js.metadata.Incarnation:
		case r.LastLog.After(lastLog) && slices.Contains(r.Voters, string(id)) && !r.OutOfService && r.Leader == "":
			// That node holds a newer log and would object. Fail early, because nodes that consented to this
			// recovery could not consent to that node's for a while.
			return nil, fmt.Errorf("%s: %w", r.Name, errNewerLog)
		case js.IsMember(raft.ServerID(id)):
			responsive[string(id)] = r.Name
		case len(r.Voters) > 0: // otherwise it has no log
			responsive[string(id)] = addr
		}
	}
	isMissing := func(id string) bool { return responsive[id] == "" && id != string(js.metadata.ServerID()) }
	voters, alive := 0, 0
	for _, s := range js.metadata.Servers() {
		if s.Suffrage == raft.Voter {
			if voters++; !isMissing(string(s.ID)) {
				alive++
			}
		}
	}
	if alive >= quorum.Majority(voters) {
		return nil, fmt.Errorf("%d of %d voters are reachable, which is a majority: no recovery is needed",
			alive, voters)
	}
	if slices.ContainsFunc(survivors, isMissing) {
		return nil, errors.New("cannot recover: a node that holds acknowledged writes is unreachable")
	}
	js.metadata.SuspendVoting(consentTTL)
	q.LastLog = js.metadata.LastPosition()
	var objections []error
	for _, addr := range slices.Sorted(maps.Values(responsive)) {
		r, err := call(ctx, js.peers, addr, methodRecover, q)
		if err == nil && !r.Granted {
			err = fmt.Errorf("%s: %s", addr, r.Reason)
		}
		if err == nil {
			agreed = append(agreed, r)
		}
		objections = append(objections, err)
	}
	return agreed, errors.Join(objections...)
}

// tryRecover returns ErrRecover if this node is to recover with its entries. It returns nil if another node
// recovers, or if there is no recovery quorum yet.
func (js *joinedState) tryRecover(ctx context.Context, p pollResult, mode RecoveryMode) error {
	r := &js.cfg.Process.recovery
	responded := append(candidatesOf(slices.Collect(maps.Values(p.responses))), js.seeds.self())
	if js.seeds.countSeeds(responded) < js.seeds.bootstrapQuorum() && !js.seeds.hasFewSeeds() {
		return nil // asking for consent would suspend voting, although a missing voter may return
	}
	if heldPromise := r.currentPromise(); heldPromise.to != 0 && !js.promiseLapsed(heldPromise, p) ||
		r.start() != nil {
		return nil
	}
	next := js.newRecoveryPlan(js.metadata.Cluster().Successor())
	js.recoveryPlan.Store(next) // reported in StatusResponse, so that other nodes keep their promises
	voters, err := js.collectRecoveryQuorum(ctx, p, mode, next)
	if err == nil && r.isActive() {
		next.Voters = voters
		return ErrRecover
	}
	js.recoveryPlan.Store(nil)
	r.stop()
	js.cfg.Log.Debug("postponed recovery", "reason", err)
	return nil
}

var errNewerLog = errors.New("peer has a more recent log: call Recover there")

// errNoRecoveryQuorum is returned while too few seeds take part in a recovery.
var errNoRecoveryQuorum = errors.New("too few seeds are reachable for a recovery")

// collectRecoveryQuorum requests consent from the members, and promises from the seeds without a cluster.
// It returns the initial configuration of the new cluster. A member that consents drops its data, and takes
// part in the new cluster as a new incarnation.
//
// All of these nodes must become voters right away. Scenario: A and B vote, and C is a non-voter. B
// restarts, and A recovers as the only voter, with C's consent. A network partition isolates A, and B and C
// bootstrap a second cluster.
func (js *joinedState) collectRecoveryQuorum(ctx context.Context, p pollResult, mode RecoveryMode,
	next *RecoveryPlan) ([]raft.Server, error) {
	q := RecoverRequest{Mode: mode, NextIncarnation: next.Identity.Incarnation}
	agreed, err := js.requestConsent(ctx, p.survivors(js.metadata), q)
	if err != nil {
		return nil, err
	}
	next.Survivors = survivorsOf(js.metadata.ServerID(), agreed)
	var unclustered, members []candidate
	for _, r := range p.responses {
		isKnown := slices.ContainsFunc(unclustered, func(c candidate) bool { return c.Incarnation == r.Incarnation })
		if r.Cluster == 0 && !isKnown && js.seeds.isCandidate(r.candidate()) {
			unclustered = append(unclustered, r.candidate())
		}
	}
	attempt := Attempt{Round: js.status().Round, NextIncarnation: next.Identity.Incarnation}
	participants, _ := js.collectPromises(ctx, unclustered, attempt)
	for _, r := range agreed {
		c := candidate{r.Header, r.VoterInfo}
		members = append(members, c)
		if isSeed := c.InSeeds || js.seeds.countSeeds([]candidate{c}) > 0; isSeed && r.NextIncarnation != 0 {
			c.Incarnation = r.NextIncarnation
			participants = append(participants, c)
		}
	}
	contacted := slices.Concat(members, unclustered)
	hasQuorum := js.seeds.hasFewSeeds() || js.seeds.hasQuorum(append([]candidate{js.seeds.self()}, participants...),
		contacted)
	if !hasQuorum {
		callAll(ctx, js.peers, idsOf(contacted), methodReleasePromise, ReleasePromiseRequest{Attempt: attempt})
		return nil, errNoRecoveryQuorum
	}
	next.Protocol = commonProtocol(participants)
	return js.initialConfiguration(next.Voters[0], participants), nil
}

// start records that this node is recovering.
func (r *recovery) start() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.active {
		return errors.New("node is already recovering")
	}
	if r.consentedTo != 0 && time.Since(r.consentedAt) < consentTTL {
		return errors.New("another node is already recovering")
	}
	r.active = true
	return nil
}

// isActive reports whether this node is still recovering.
func (r *recovery) isActive() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.active
}

// stop records that this node is no longer recovering, and reports whether it was.
func (r *recovery) stop() (wasActive bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	wasActive, r.active = r.active, false
	return wasActive
}

// currentPromise returns this process's promise to a recovering node.
func (r *recovery) currentPromise() promise {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.promise
}

// reservedFor returns the incarnation that this node will use in the cluster that recoverer is starting. It
// returns 0 if this node made no promise to recoverer.
func (r *recovery) reservedFor(recoverer transport.Incarnation) transport.Incarnation {
	r.mu.Lock()
	defer r.mu.Unlock()
	if recoverer == 0 || r.promise.to != recoverer {
		return 0
	}
	return r.reservedIncarnation
}

// clearPromise drops the promise if it was made to the given incarnation. If that is 0, it drops any promise.
func (r *recovery) clearPromise(recoverer transport.Incarnation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if recoverer == 0 || r.promise.to == recoverer {
		r.promise, r.reservedIncarnation = promise{}, 0
	}
}

// TakeNextIncarnation returns the incarnation that this node reserved when it consented to another node's
// recovery, and clears the reservation. It returns 0 if there is none.
func (p *Process) TakeNextIncarnation() (next transport.Incarnation) {
	p.recovery.mu.Lock()
	defer p.recovery.mu.Unlock()
	next, p.recovery.reservedIncarnation = p.recovery.reservedIncarnation, 0
	return next
}

func (r *recovery) setRecoveredAs(incarnation transport.Incarnation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.recoveredAs = incarnation
}

// Recovered records that the node is about to start a cluster that replaces its previous one. now is the wall
// clock time. The new cluster starts its cache entry versions above that time, because the lost writes, which
// only the missing voters stored, had versions that must not be reused.
func (p *Process) Recovered(previous transport.ClusterID, incarnation transport.Incarnation, now time.Time) {
	p.AddReplaced(previous)
	p.recovery.setRecoveredAs(incarnation)
	p.recovery.minVersion.Store(uint64(max(0, now.UnixMicro())) + 1)
}

// FinishRecovery records that this node's recovery is over. It returns false if there was none.
func (p *Process) FinishRecovery() bool { return p.recovery.stop() }

// handleRecover handles another node's request to recover without the missing voters.
func (js *joinedState) handleRecover(ctx context.Context, q *RecoverRequest) error {
	ours, theirs := js.metadata.LastPosition(), q.LastLog
	suffrage, _ := js.metadata.Suffrage()
	// Treat a sender from this cluster with a newer log as a member, because this node's configuration may
	// be too old to list it. This node may even have no log at all, if it has only voted in the first
	// election.
	isMember := js.IsMember(q.serverID()) || q.Cluster != 0 && q.Cluster == js.metadata.Cluster() && theirs.After(ours)
	mayObject := js.metadata.HasState() && (suffrage == raft.Voter || q.Mode != recoverClean)
	switch {
	case js.detector.HasLeader(ctx):
		return failover.ErrHasLeader
	case mayObject && ours.After(theirs):
		return errNewerLog
	case !isMember:
		return errNotMember
	}
	senderWins := !mayObject || ours != theirs || q.Name < js.metadata.Name
	err := js.cfg.Process.recovery.consent(q, senderWins, !js.seeds.sameSettings(&q.Header))
	if err == nil {
		js.metadata.SuspendVoting(consentTTL) // otherwise the old cluster could continue with this node's vote
	}
	return err
}

// consent records this node's consent to the sender's recovery, or returns an error if another recovery is
// in progress. If senderWins is set, this node abandons its own recovery in favor of the sender's.
// seedsDiffer reports whether the sender lists other seeds.
func (r *recovery) consent(q *RecoverRequest, senderWins, seedsDiffer bool) error {
	to := q.Incarnation
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.active && senderWins {
		r.active, r.consentedTo = false, 0
	}
	if r.active || r.consentedTo != 0 && r.consentedTo != to && time.Since(r.consentedAt) < consentTTL {
		return errors.New("another node is already recovering")
	}
	r.consentedTo, r.consentedAt = to, time.Now()
	if q.NextIncarnation != 0 { // the sender counts this node toward its recovery quorum
		r.promise = promise{to: q.NextIncarnation, name: q.Name, seedsDiffer: seedsDiffer}
		r.reservedIncarnation = transport.NewIncarnation()
	}
	return nil
}

// wasReplaced reports whether another cluster replaced this node's cluster. A cluster that kept running
// alongside the other does not count as replaced. See [Process.AddSplitBrain].
func (js *joinedState) wasReplaced(p pollResult) bool {
	splitBrain := js.cfg.Process.SplitBrain()
	for _, r := range p.responses {
		isOther := r.Cluster != 0 && r.Cluster != js.metadata.Cluster() && !slices.Contains(splitBrain, r.Cluster)
		if isOther && slices.Contains(r.ReplacedClusters, js.metadata.Cluster()) {
			// The next incarnation may not find that cluster through its seeds.
			js.machine.update(func(m *lifecycle.Machine) { m.AddContact(time.Now(), r.Name) })
			return true
		}
	}
	return false
}

// hasLeader reports whether a member of this node's cluster knows a leader.
func (js *joinedState) hasLeader(p pollResult) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(p.responses)), func(r StatusResponse) bool {
		return r.Cluster == js.metadata.Cluster() && r.Leader != ""
	})
}
