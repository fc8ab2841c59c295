package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// forming is a node without a cluster. It joins a cluster, or founds a cluster with other nodes.
type forming struct {
	*core
	watch     watch
	named     chan struct{}          // closed when this node has looked where its name leads
	search    atomic.Pointer[string] // see [Member.Search]
	rejection atomic.Pointer[string] // why the cluster does not let this node join; nil: it does
}

// watch has the observations of a forming node. Only the goroutine of Run uses it.
type watch struct {
	asked        time.Time // when this node last asked to join
	founder      transport.Incarnation
	refusedSince time.Time // when the founder's address began to refuse connections
	silentSince  time.Time // when the founder stopped answering
	survivor     time.Time // when this node last saw a member with entries, for which it waits
	unready      time.Time // when a member began to restart; zero if none is restarting
}

// candidate is a node that may become a voter of a new cluster.
type candidate struct {
	Header
	VoterInfo
}

func (r *StatusResponse) candidate() candidate { return candidate{r.Header, r.VoterInfo} }

func candidatesOf(statuses []StatusResponse) []candidate {
	candidates := make([]candidate, len(statuses))
	for i := range statuses {
		candidates[i] = statuses[i].candidate()
	}
	return candidates
}

// maxYields is how often this node gives up an attempt to form a cluster because another node is
// asking as well.
const maxYields = 3

// minFounders is the minimum number of voters in the first configuration, if as many have given
// their promise. One voter alone could lead while the nodes that ignore it form another cluster,
// see ignored.
const minFounders = 2

// maxCall is how long a node waits for a call from a cluster that it cannot find, see mayBeMissed.
// The leader calls the absent members every rosterPause. A member without a leader calls more
// often.
const maxCall = 5 * rosterPause / 2

// mayBeMissed reports whether members that this node does not know may have entries.
//
// The schedules that require this: the only listed node dies, and the others go on without it. Or
// all pods behind a name close, and a job goes on. Or all voters die, and a member beyond the list
// still has old entries, which the user wants to keep. Or a namesake is about to leave a cluster
// whose other members go on.
func (f *forming) mayBeMissed() bool {
	if f.cfg.Process.namesakes.metWithin(maxCall) {
		return true
	}
	if time.Since(f.began) >= maxCall {
		return false
	}
	return f.cfg.KeepOld || f.cfg.Awaited && (f.list.hasShortList() || f.list.standsForSeveral())
}

// discover looks for a cluster to join, or for nodes to form one with.
func (f *forming) discover(ctx context.Context) error {
	if !f.hasOwnName(ctx) {
		return nil
	}
	// The promise is read before the poll. The responses may be older than a promise that is given
	// during the poll, and say nothing about it.
	held := f.founding.held()
	addrs := f.list.seeds(ctx)
	asked := slices.Concat(addrs, f.cfg.Process.callers.recent())
	if held.name != "" {
		asked = append(asked, held.name)
	}
	slices.Sort(asked)
	p := f.peers.poll(ctx, slices.Compact(asked))
	f.listed.Store(f.list.isListed(addrs, p))
	f.describeSearch(addrs, p)
	if r, ok := p.withLeader(0); ok {
		return f.join(ctx, r)
	}
	if f.checkNames(ctx) != nil {
		return nil // the user has to change the list
	}
	if !f.listed.Load() || f.mayBeMissed() { // a node that is not in the list can only join
		_, _ = f.candidates(p) // which warns if the cluster has no leader
		return nil
	}
	if held.to != 0 && held.to != f.home.Incarnation && f.promiseOver(held, p) {
		f.cfg.Process.recovery.endPledge(held.to)
		if r, ok := p.responses[held.name]; !ok || r.Incarnation != held.to {
			// The founder is gone. It may have founded a cluster before that counts on the vote of
			// this incarnation. Only another incarnation makes clear that the cluster will not get
			// that vote.
			return fmt.Errorf("%s, to which this node had given its promise, is gone", held.name)
		}
		f.founding.end(held, f.home.Identity)
	}
	if err := f.checkIgnored(held, p); err != nil {
		return err
	}
	if founder, ok := f.countedOn(p); ok {
		return fmt.Errorf("%s lists this node as a voter but cannot reach it", founder)
	}
	statuses, ok := f.candidates(p)
	candidates := candidatesOf(statuses)
	if !ok {
		f.watch.survivor = time.Now()
	}
	able := ok && !f.mayReturn(p) && f.Barred() == nil &&
		f.list.isEnough(append([]candidate{f.list.self()}, candidates...), candidates)
	f.founding.setAble(able)
	if !able {
		return nil
	}
	for _, r := range statuses {
		if r.CanBootstrap && r.Name < f.home.Name {
			return nil // that node asks for promises
		}
	}
	return f.bootstrap(ctx, candidates)
}

// describeSearch records for people why this node has no cluster yet.
func (f *forming) describeSearch(addrs []string, p pollResult) {
	var answered []string
	for _, addr := range addrs {
		if _, ok := p.responses[addr]; ok || addr == f.home.Name {
			answered = append(answered, addr)
		}
	}
	text := fmt.Sprintf("the members have the addresses %q, and these have answered: %q; to found a cluster, %d of "+
		"them must agree",
		addrs, answered, f.list.needed())
	if f.list.standsForSeveral() && len(addrs) > 0 && len(addrs) < f.list.needed() {
		text += "; the name server must return the address of each node, so a service of Kubernetes must be headless"
	}
	if !f.listed.Load() {
		text += "; this node is not among them, so it can only join a cluster"
	}
	f.search.Store(&text)
}

// Search says which nodes this one has found while it looks for a cluster, "" if it has not looked
// yet.
func (m *Member) Search() string {
	if text := m.forming.search.Load(); text != nil {
		return *text
	}
	return ""
}

// countedOn finds a member of a cluster without a leader that lists this incarnation as a voter,
// although it does not hold its promise any more. That cluster would wait for this node's vote for
// ever.
func (f *forming) countedOn(p pollResult) (founder string, ok bool) {
	held := f.founding.held()
	for _, r := range p.responses {
		if r.Cluster != 0 && r.Incarnation != held.to && slices.Contains(r.Voters, string(f.home.ServerID())) {
			return r.Name, true
		}
	}
	return "", false
}

// candidates returns the members that could form a cluster with this node. It returns false if
// this node must not form one: a member belongs to a cluster that has no leader at the moment, and
// may have one again, or whose survivors go on without the others.
func (f *forming) candidates(p pollResult) (candidates []StatusResponse, ok bool) {
	counted := map[transport.Incarnation]bool{f.home.Incarnation: true}
	for _, r := range p.responses {
		if counted[r.Incarnation] || r.Cluster == 0 && !f.list.isFounder(r.candidate()) {
			continue
		}
		if r.Cluster == 0 && f.ignores(r.Incarnation) {
			continue // it will begin another incarnation
		}
		counted[r.Incarnation] = true
		if r.Cluster == 0 {
			candidates = append(candidates, r)
			continue
		}
		if p.count(r.Voters, f.home.Identity).Judge(true, r.UncleanRecovery) != quorum.GiveUp {
			if time.Since(f.leaderless) > maxElection {
				f.peers.warnOf("cluster_leaderless", "%s belongs to a cluster without a leader, and this node "+
					"waits for it: start the missing members; if their machines are gone for good, call Recover there",
					r.Name)
			}
			return nil, false
		}
	}
	return candidates, true
}

// maxBetween is how long a node may take from the end of one incarnation to the beginning of the
// next one.
const maxBetween = time.Second

// mayReturn reports whether a member may be about to lead a cluster with its data.
//
// The schedule that requires this: of three nodes, only one still has data, and the empty ones wait
// for it. That node goes on without the missing voters. For a moment, it belongs to no cluster, and
// refuses connections or requests. The other two must not form a cluster then.
func (f *forming) mayReturn(p pollResult) bool {
	unready := false
	for _, err := range p.errors {
		rejected := new(transport.RejectedError)
		isRestarting := errors.As(err, &rejected) && rejected.Reason == transport.NotReady
		unready = unready || isRestarting || errors.As(err, new(*rpc.RefusedError))
	}
	if !unready {
		f.watch.unready = time.Time{}
	} else if f.watch.unready.IsZero() {
		f.watch.unready = time.Now()
	}
	if unready && time.Since(f.watch.survivor) < maxBetween && time.Since(f.watch.unready) < maxRecovery {
		f.watch.survivor = time.Now() // it may be writing its data to disk
	}
	return unready && time.Since(f.watch.unready) < maxBetween || time.Since(f.watch.survivor) < maxBetween
}

// bootstrap asks the candidates for their promises. If they and this node are enough, it founds a
// cluster with the nodes that gave their promise.
func (f *forming) bootstrap(ctx context.Context, candidates []candidate) error {
	if !f.founding.begin(f.home.Identity, candidates...) {
		return nil
	}
	round, _ := f.founding.attempt()
	attempt := Attempt{Round: round}
	agreed, contested := f.collectPromises(ctx, candidates, attempt)
	// A node that asks at the same moment would be left out of the cluster, and missed if another
	// member fails. One of the two yields sooner.
	yield := contested && f.founding.countYield() < maxYields
	if f.list.isEnough(append([]candidate{f.list.self()}, agreed...), candidates) && !yield {
		return f.found(f.newCluster(), agreed)
	}
	// The release also goes to the nodes whose response was lost: they may have given their
	// promise.
	f.founding.abandon()
	callAll(ctx, f.peers, candidates, methodRelease, ReleaseRequest{Attempt: attempt})
	return nil
}

func (f *forming) newCluster() transport.ClusterID {
	if !f.cfg.Listed {
		return transport.NewClusterID().Provisional()
	}
	return transport.NewClusterID()
}

// collectPromises returns the nodes that agree to form a cluster. contested: one of the others asks
// as well.
func (f *forming) collectPromises(ctx context.Context, candidates []candidate,
	attempt Attempt) (agreed []candidate, contested bool) {
	q := PromiseRequest{Attempt: attempt, Candidates: f.founding.nodesAsked()}
	for i, r := range callAll(ctx, f.peers, candidates, methodPromise, q) {
		if r.Granted && r.Incarnation == candidates[i].Incarnation {
			agreed = append(agreed, candidate{r.Header, r.VoterInfo})
		} else if r.Reason != "" {
			contested = contested || r.Bootstrapping
			f.cfg.Log.Debug("a node gives no promise", "node", candidates[i].Name, "reason", r.Reason)
		}
	}
	return agreed, contested
}

// found begins a cluster of this node and the nodes that gave their promise. Only this node writes
// the first configuration. The others are blank, and get it with the first log entries.
func (f *forming) found(id transport.ClusterID, agreed []candidate) error {
	if !f.founding.attach(f.home, id, f.cfg.Log) {
		return errors.New("this node could not found a cluster: another cluster took it in meanwhile, or " +
			"its disk failed")
	}
	f.founders.Store(uint32(lowestLevel(agreed)))
	servers := f.firstVoters(group.Server(f.home.Name, f.home.Incarnation), agreed)
	if err := f.home.Bootstrap(servers); err != nil {
		return fmt.Errorf("founding a cluster: %w", err)
	}
	var names []string
	for _, s := range servers {
		names = append(names, string(s.ID))
	}
	f.cfg.Log.Info("founded a cluster", "event", "cluster_bootstrapped", "cluster", id.String(),
		"members", strings.Join(names, " "))
	if len(servers) == 1 && f.cfg.Listed {
		f.cfg.Log.Warn("this node has founded a cluster alone, although it was given a list of members: "+
			"check WithMembers", "event", "bootstrapped_alone", "seeds", f.cfg.Members)
	}
	return f.home.Campaign(f.home.Context())
}

// firstVoters returns the first configuration of a cluster of this node and those that have agreed.
func (f *forming) firstVoters(self raft.Server, agreed []candidate) []raft.Server {
	all := []quorum.Member{{ID: string(self.ID), Zone: f.cfg.Zone, Votes: true, Listed: true, Answers: true}}
	servers := []raft.Server{self}
	for _, r := range agreed {
		s := raft.Server{
			ID:       raft.ServerID(transport.Address(r.Name, r.Incarnation)),
			Address:  transport.Address(r.Name, r.Incarnation),
			Suffrage: raft.Nonvoter,
		}
		servers = append(servers, s)
		all = append(all, quorum.Member{ID: string(s.ID), Zone: r.Zone, Listed: true, Answers: true})
	}
	for range max(f.cfg.MaxVoters, minFounders) - 1 {
		heir, ok := quorum.Electorate{}.Heir(all)
		if !ok {
			break
		}
		i := slices.IndexFunc(all, func(e quorum.Member) bool { return e.ID == heir.ID })
		all[i].Votes, servers[i].Suffrage = true, raft.Voter
	}
	return servers
}
