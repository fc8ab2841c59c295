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
	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// After a lost majority, a user can have one node go on without the missing voters, see
// [Member.CheckRecovery]. That node begins another cluster with its own data. The other nodes of
// the old cluster learn that their cluster was replaced. They drop their data and join, unless the
// old cluster has a leader again.

// A cluster can also go on without a person. If at most half of its voters have lost their data,
// the others have all acknowledged writes together. The one with the newest log goes on, if as many
// listed nodes come along as a founder needs. They are the voters of the next cluster.
//
// The schedule that requires the company: b restarts, and c goes on with its data, alone. Before a
// and b have votes there, c is cut off. a and b are a majority of the list, and found another
// cluster.

// ErrRecover ends the incarnation of a node that goes on as another cluster.
var ErrRecover = errors.New("this node goes on without the missing voters")

// ErrReplaced ends the incarnation of a node whose cluster was replaced.
var ErrReplaced = errors.New("another node has gone on without a part of the cluster: this node drops its data and " +
	"joins that node")

const (
	// maxReplaced is the maximum number of replaced clusters that a node remembers.
	maxReplaced = 16
	// consentFor is how long a node that has agreed to the recovery of another one does not recover
	// itself.
	consentFor = 10 * time.Second
)

// recovery is the process's part in recoveries.
type recovery struct {
	mu       sync.Mutex            // guards the fields below
	wanted   bool                  // this node recovers
	agreed   transport.Incarnation // the node to whose recovery this one has agreed
	agreedAt time.Time
	pledge   promise               // to the node that goes on with its data; it outlives this node's incarnation
	reserved transport.Incarnation // the next incarnation of this node, on whose vote that node counts; 0: none
	founder  transport.Incarnation // in which this process has gone on with its data
	replaced []transport.ClusterID // the clusters that the node's cluster has replaced
	rivals   []transport.ClusterID // the clusters that have replaced this node's cluster, although it has gone on

	version atomic.Uint64 // the minimum version of the next write; 0: this process has recovered no cluster
}

// Replaced returns the clusters that this node's cluster has replaced.
func (p *Process) Replaced() []transport.ClusterID {
	p.recovery.mu.Lock()
	defer p.recovery.mu.Unlock()
	return slices.Clone(p.recovery.replaced)
}

// Replace records clusters that this node's cluster has replaced.
func (p *Process) Replace(clusters ...transport.ClusterID) {
	p.recovery.mu.Lock()
	defer p.recovery.mu.Unlock()
	p.recovery.replaced = remember(p.recovery.replaced, clusters)
}

// Rivals returns the clusters that have replaced this node's cluster, although it has gone on.
func (p *Process) Rivals() []transport.ClusterID {
	p.recovery.mu.Lock()
	defer p.recovery.mu.Unlock()
	return slices.Clone(p.recovery.rivals)
}

// AddRival records such clusters. It returns true if one of them is new.
//
// The schedule that requires this: one of five nodes is cut off, and a user has it recover. The
// other four go on. Later, they have no leader for some seconds. They must not take their cluster
// for replaced then.
func (p *Process) AddRival(clusters ...transport.ClusterID) bool {
	p.recovery.mu.Lock()
	defer p.recovery.mu.Unlock()
	before := len(p.recovery.rivals)
	p.recovery.rivals = remember(p.recovery.rivals, clusters)
	return len(p.recovery.rivals) > before
}

// remember adds clusters to a list, and forgets the oldest if there are too many.
func remember(list, clusters []transport.ClusterID) []transport.ClusterID {
	for _, c := range clusters {
		if !slices.Contains(list, c) {
			list = append(list, c)
		}
	}
	return slices.Clone(list[max(0, len(list)-maxReplaced):])
}

// Next is the cluster with which a node goes on.
type Next struct {
	Identity *group.Identity
	Voters   []raft.Server // all nodes of the first configuration
	// Survivors has the server IDs of this node and of the members that have agreed.
	Survivors []string
	// Level is the lowest level of Voters. No log entry could lower the level for them, because
	// they must have the state before they can confirm an entry.
	Level uint8
}

// survivorsOf returns [Next.Survivors].
func survivorsOf(self raft.ServerID, agreed []RecoverResponse) []string {
	ids := []string{string(self)}
	for _, r := range agreed {
		ids = append(ids, string(transport.Address(r.Name, r.Incarnation)))
	}
	return ids
}

// RecoveryMode says why a node goes on without voters.
type RecoveryMode uint8

const (
	recoverManual  RecoveryMode = iota // a user has called Recover
	recoverClean                       // the voters that are left have all acknowledged writes
	recoverUnclean                     // they may lack some, so the newest log goes on, with a vote or without
)

// nextCluster returns the cluster of this node alone that goes on with its entries.
func (f *following) nextCluster(cluster transport.ClusterID) *Next {
	id := group.NewCluster(f.cfg.Address, cluster)
	return &Next{Identity: id, Voters: []raft.Server{group.Server(id.Name, id.Incarnation)}, Level: protocol.Newest}
}

// Next returns the cluster with which this node goes on after ErrRecover.
func (m *Member) Next() *Next { return m.following.next.Load() }

// CheckRecovery returns an error unless this node may go on without the voters that do not answer.
// It asks all members. If none objects, the task of Run ends with ErrRecover.
func (m *Member) CheckRecovery(ctx context.Context) error {
	if m.home.Cluster() == 0 || !m.home.HasState() {
		return errors.New("this node has no data of a cluster")
	}
	if err := m.cfg.Process.recovery.begin(); err != nil {
		return err
	}
	agreed, err := m.following.askForRecovery(ctx, nil, RecoverRequest{Mode: recoverManual})
	if err != nil {
		m.cfg.Process.recovery.end()
		return err
	}
	if !m.cfg.Process.recovery.lasts() {
		return errors.New("another node recovers at this moment")
	}
	next := m.following.nextCluster(transport.NewClusterID())
	next.Survivors = survivorsOf(m.home.ServerID(), agreed)
	m.following.next.Store(next)
	m.following.recovering.Store(true)
	m.LeaderChanged()
	return nil
}

// askForRecovery asks all nodes of the cluster whether this node may recover, and returns those
// that agree. It returns an error if one of the survivors does not answer. If a majority answers,
// it does not ask for consent, because a node that consents has no part in the old cluster for a
// while.
//
// This node's configuration may be old, so it also asks listed nodes that are not in there. The
// schedule: c is cut off and removed, and a and b restart one after the other. Then b crashes. c
// takes itself for a voter, and would go on without the acknowledged writes that a has.
func (f *following) askForRecovery(ctx context.Context, survivors []string,
	q RecoverRequest) (agreed []RecoverResponse, err error) {
	ctx, cancel := context.WithTimeout(ctx, exchangeTimeout)
	defer cancel()
	// a leader without a majority has yet to notice that
	if !f.home.IsLeader() && f.detector.reachesNoLeader(ctx, f.home, &LeaderProbeRequest{}) != nil {
		return nil, errHasLeader
	}
	p := f.peers.poll(ctx, f.list.everyAddress(ctx))
	end := f.home.End()
	answering := make(map[string]string) // their addresses, by their server IDs
	for addr, r := range p.responses {
		id := transport.Address(r.Name, r.Incarnation)
		switch {
		case r.Cluster != f.home.Cluster() || r.Incarnation == f.home.Incarnation:
		case r.LastLog.After(end) && slices.Contains(r.Voters, string(id)) && !r.OutOfService && r.Leader == "":
			// It would object. Others that had consented meanwhile could not consent to it.
			return nil, fmt.Errorf("%s: %w", r.Name, errNewerData)
		case f.IsMember(raft.ServerID(id)):
			answering[string(id)] = r.Name
		case len(r.Voters) > 0: // else it has no log
			answering[string(id)] = addr
		}
	}
	isMissing := func(id string) bool { return answering[id] == "" && id != string(f.home.ServerID()) }
	voters, alive := 0, 0
	for _, s := range f.home.Servers() {
		if s.Suffrage == raft.Voter {
			if voters++; !isMissing(string(s.ID)) {
				alive++
			}
		}
	}
	if alive >= quorum.Majority(voters) {
		return nil, fmt.Errorf("%d of %d voters answer, which is a majority: the cluster goes on by itself",
			alive, voters)
	}
	if slices.ContainsFunc(survivors, isMissing) {
		return nil, errors.New("another node with acknowledged writes does not answer any more")
	}
	f.home.SuspendVotes(consentFor)
	q.LastLog = f.home.End()
	var objections []error
	for _, addr := range slices.Sorted(maps.Values(answering)) {
		r, err := call(ctx, f.peers, addr, methodRecover, q)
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

// goOn ends this incarnation with ErrRecover if this node goes on with its entries. It returns nil
// if another node does, or if too few listed nodes come along yet.
func (f *following) goOn(ctx context.Context, p pollResult, kind RecoveryMode) error {
	r := &f.cfg.Process.recovery
	answered := append(candidatesOf(slices.Collect(maps.Values(p.responses))), f.list.self())
	if f.list.countListed(answered) < f.list.needed() && !f.list.hasShortList() {
		return nil // to ask would suspend the votes, and a missing voter may return
	}
	if held := r.pledged(); held.to != 0 && !f.forming.promiseOver(held, p) || r.begin() != nil {
		return nil
	}
	next := f.nextCluster(f.home.Cluster().Successor())
	f.next.Store(next) // the others ask for it before they end their promises
	company, err := f.gather(ctx, p, kind, next)
	if err == nil && r.lasts() {
		next.Voters = company
		return ErrRecover
	}
	f.next.Store(nil)
	r.end()
	f.cfg.Log.Debug("this node does not go on with its entries yet", "reason", err)
	return nil
}

var errNewerData = errors.New("this node has newer data: call Recover here")

// errTooFew is returned while a node that could go on has no company.
var errTooFew = errors.New("too few nodes of the list of members answer")

// gather asks the members for their consent, and the listed nodes without a cluster for their
// promises. It returns the first configuration of the next cluster. A member that agrees takes part
// with its next incarnation, which drops its entries.
//
// All of them must be voters. The schedule that requires this: a and b vote, and c has joined. b
// restarts, and a goes on with c's consent, as the only voter. a is cut off, and b and c found
// another cluster.
func (f *following) gather(ctx context.Context, p pollResult, kind RecoveryMode, next *Next) ([]raft.Server, error) {
	q := RecoverRequest{Mode: kind, NextIncarnation: next.Identity.Incarnation}
	agreed, err := f.askForRecovery(ctx, p.survivors(f.home), q)
	if err != nil {
		return nil, err
	}
	next.Survivors = survivorsOf(f.home.ServerID(), agreed)
	var empty, members []candidate
	for _, r := range p.responses {
		isKnown := slices.ContainsFunc(empty, func(c candidate) bool { return c.Incarnation == r.Incarnation })
		if r.Cluster == 0 && !isKnown && f.list.isFounder(r.candidate()) {
			empty = append(empty, r.candidate())
		}
	}
	round, _ := f.founding.attempt()
	attempt := Attempt{Round: round, NextIncarnation: next.Identity.Incarnation}
	company, _ := f.forming.collectPromises(ctx, empty, attempt)
	for _, r := range agreed {
		c := candidate{r.Header, r.VoterInfo}
		members = append(members, c)
		if listed := c.InSeeds || f.list.countListed([]candidate{c}) > 0; listed && r.NextIncarnation != 0 {
			c.Incarnation = r.NextIncarnation
			company = append(company, c)
		}
	}
	asked := slices.Concat(members, empty)
	isEnough := f.list.hasShortList() || f.list.isEnough(append([]candidate{f.list.self()}, company...), asked)
	if !isEnough {
		callAll(ctx, f.peers, asked, methodRelease, ReleaseRequest{Attempt: attempt})
		return nil, errTooFew
	}
	next.Level = lowestLevel(company)
	return f.forming.firstVoters(next.Voters[0], company), nil
}

// begin records that this node recovers.
func (r *recovery) begin() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.wanted {
		return errors.New("this node recovers already")
	}
	if r.agreed != 0 && time.Since(r.agreedAt) < consentFor {
		return errors.New("another node recovers at this moment")
	}
	r.wanted = true
	return nil
}

// lasts reports whether this node still wants to recover.
func (r *recovery) lasts() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.wanted
}

// end records that this node does not recover any more. It returns false if it did not before.
func (r *recovery) end() (ended bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	ended, r.wanted = r.wanted, false
	return ended
}

// pledged returns the promise to a node that goes on with its data.
func (r *recovery) pledged() promise {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.pledge
}

// expected returns this node's next incarnation, on whose vote an incarnation of another node
// counts. 0: none.
func (r *recovery) expected(by transport.Incarnation) transport.Incarnation {
	r.mu.Lock()
	defer r.mu.Unlock()
	if by == 0 || r.pledge.to != by {
		return 0
	}
	return r.reserved
}

// endPledge ends the promise to an incarnation. 0: to any.
func (r *recovery) endPledge(to transport.Incarnation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if to == 0 || r.pledge.to == to {
		r.pledge, r.reserved = promise{}, 0
	}
}

// NextIncarnation returns the incarnation that another node expects, and 0 from then on. 0: none.
func (p *Process) NextIncarnation() (next transport.Incarnation) {
	p.recovery.mu.Lock()
	defer p.recovery.mu.Unlock()
	next, p.recovery.reserved = p.recovery.reserved, 0
	return next
}

// hasGoneOn reports whether this process has gone on with its data in an incarnation.
func (r *recovery) hasGoneOn(as transport.Incarnation) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.founder == as
}

func (r *recovery) setFounder(as transport.Incarnation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.founder = as
}

// Recovered records that the node is about to begin a cluster that replaces its former one. now is
// the wall clock. Writes that only the missing voters had stored are lost, and their versions must
// not be given again.
func (p *Process) Recovered(former transport.ClusterID, as transport.Incarnation, now time.Time) {
	p.Replace(former)
	p.recovery.setFounder(as)
	p.recovery.version.Store(uint64(max(0, now.UnixMicro())) + 1)
}

// EndRecovery records that the recovery of this node has ended. It returns false if there was none.
func (p *Process) EndRecovery() bool { return p.recovery.end() }

// agreeToRecovery answers a node that wants to go on without the missing voters.
func (f *following) agreeToRecovery(ctx context.Context, q *RecoverRequest) error {
	end, theirs := f.home.End(), q.LastLog
	suffrage, _ := f.home.Suffrage()
	// A sender with a newer log may be a member of which this node has not heard. This node may even
	// have no log, if it has only voted in the first election.
	isMember := f.IsMember(q.serverID()) || q.Cluster != 0 && q.Cluster == f.home.Cluster() && theirs.After(end)
	objects := f.home.HasState() && (suffrage == raft.Voter || q.Mode != recoverClean)
	switch {
	case f.detector.reachesNoLeader(ctx, f.home, &LeaderProbeRequest{}) != nil:
		return errHasLeader
	case objects && end.After(theirs):
		return errNewerData
	case !isMember:
		return errNoMember
	}
	first := !objects || end != theirs || q.Name < f.home.Name
	err := f.cfg.Process.recovery.agree(q, first, !f.list.agrees(&q.Header))
	if err == nil {
		f.home.SuspendVotes(consentFor) // else the old cluster could go on with this node's vote
	}
	return err
}

// agree lets another node recover. first: if this node wants to recover as well, the other one
// comes first. joint: the other one has another list.
func (r *recovery) agree(q *RecoverRequest, first, joint bool) error {
	to := q.Incarnation
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.wanted && first {
		r.wanted, r.agreed = false, 0
	}
	if r.wanted || r.agreed != 0 && r.agreed != to && time.Since(r.agreedAt) < consentFor {
		return errors.New("another node recovers at this moment")
	}
	r.agreed, r.agreedAt = to, time.Now()
	if q.NextIncarnation != 0 { // the other node counts on this one for a majority of the list
		r.pledge, r.reserved = promise{to: q.NextIncarnation, name: q.Name, joint: joint}, transport.NewIncarnation()
	}
	return nil
}

// clear lets a node that goes on from its data directory vote, unless its cluster was replaced.
//
// The schedule that requires this: of three nodes, two are gone, and the third goes on without
// them. The two return together. They are a majority of the old cluster, and would go on with it.
func (f *following) clear(ctx context.Context) error {
	if f.cfg.Process.recovery.hasGoneOn(f.home.Incarnation) && !f.home.IsOnlyVoter() {
		f.home.MayVote()
		return f.home.Campaign(ctx)
	}
	if !f.home.Resumed() || f.home.IsOnlyVoter() {
		f.home.MayVote()
		return nil
	}
	p := f.peers.poll(ctx, f.list.everyAddress(ctx))
	f.listed.Store(f.list.isListed(f.list.seeds(ctx), p))
	if f.wasReplaced(p) && !f.hasLeader(p) {
		return ErrReplaced
	}
	f.home.MayVote()
	return nil
}

// wasReplaced reports whether another cluster has replaced this node's cluster. A cluster that has
// gone on beside the other one does not count as replaced, see [Process.AddRival].
func (f *following) wasReplaced(p pollResult) bool {
	rivals := f.cfg.Process.Rivals()
	for _, r := range p.responses {
		isOther := r.Cluster != 0 && r.Cluster != f.home.Cluster() && !slices.Contains(rivals, r.Cluster)
		if isOther && slices.Contains(r.Replaced, f.home.Cluster()) {
			f.cfg.Process.callers.add(r.Name) // the next incarnation may have no list that leads there
			return true
		}
	}
	return false
}

// hasLeader reports whether a member of this node's cluster knows a leader.
func (f *following) hasLeader(p pollResult) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(p.responses)), func(r StatusResponse) bool {
		return r.Cluster == f.home.Cluster() && r.Leader != ""
	})
}
