package membership

import (
	"fmt"
	"sync"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// promise binds a node without a cluster to one founder. It is exclusive. A cluster begins with
// the promises of a majority of the members, so two clusters can never begin.
//
// A promise ends when the founder releases it or is gone, or when all other members ignore the
// founder, see ignored. It must not simply expire. The schedule: of five nodes, A has the promises
// of B and C, founds {A, B, C}, and is cut off together with C. B's promise expires, and B founds
// {B, D, E}.
type promise struct {
	to    transport.Incarnation // 0: to nobody
	name  string
	round uint64 // the founder's latest attempt
	joint bool   // the founder has another list, so silence does not end the promise
}

// founding is the node's part in forming a cluster: its promise, and its own attempts.
type founding struct {
	mu      sync.Mutex // guards all below, and the cluster of this incarnation
	promise promise
	// all nodes that the founder with the promise has asked; for a node that asks itself, the nodes
	// that it asks
	asked   []transport.Incarnation
	round   uint64 // the number of attempts
	forming bool   // an attempt is under way
	yields  int    // attempts that were given up for another founder
	able    bool   // a majority of the members is reachable, and in no cluster
}

// attempt returns the number of the latest attempt, and whether it is under way.
func (f *founding) attempt() (round uint64, forming bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.round, f.forming
}

func (f *founding) setAble(able bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.able = able
}

// mayFound reports whether this node could found a cluster now. Then other nodes wait for it to
// ask for their promises. A node that has given its promise to another one cannot.
func (f *founding) mayFound(self transport.Incarnation) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.able && (f.promise.to == 0 || f.promise.to == self)
}

// held returns the node's promise.
func (f *founding) held() promise {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.promise
}

// nodesAsked returns the nodes that were asked for their promises together with this one.
func (f *founding) nodesAsked() []transport.Incarnation {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.asked
}

// end ends a promise, unless the founder has asked for it again.
func (f *founding) end(held promise, self *group.Identity) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.promise == held && self.Cluster() == 0 {
		f.promise = promise{}
	}
}

// begin starts an attempt of this node, which gives its promise to itself.
func (f *founding) begin(self *group.Identity, candidates ...candidate) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if self.Cluster() != 0 || f.promise.to != 0 {
		return false
	}
	f.promise = promise{to: self.Incarnation, name: self.Name}
	f.asked = nil
	for _, r := range candidates {
		f.asked = append(f.asked, r.Incarnation)
	}
	f.round++
	f.forming = true
	return true
}

// abandon ends this node's attempt.
func (f *founding) abandon() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.promise = promise{}
	f.forming = false
}

// countYield returns how many attempts were given up before for another founder, and counts one
// more.
func (f *founding) countYield() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.yields++
	return f.yields - 1
}

// attach makes this incarnation belong to a cluster. It returns false if it belongs to another
// one.
func (f *founding) attach(home *group.Replica, id transport.ClusterID, log hclog.Logger) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if home.Cluster() != 0 {
		return home.Cluster() == id
	}
	return enter(home, id, log)
}

// enter records the cluster of this incarnation. The caller holds the mutex of founding.
func enter(home *group.Replica, id transport.ClusterID, log hclog.Logger) bool {
	if err := home.JoinCluster(id); err != nil {
		log.Error("this node cannot join a cluster", "event", "join_rejected", "error", err)
		return false
	}
	return true
}

// givePromise answers a node that wants to found a cluster.
func (f *forming) givePromise(q *PromiseRequest) error {
	bootstrapper := q.bootstrapper(&q.Header)
	f.founding.mu.Lock()
	defer f.founding.mu.Unlock()
	switch {
	case f.home.Cluster() != 0:
		return fmt.Errorf("%s belongs to a cluster", f.home.Name)
	case !f.list.mayFoundWith(&q.Header):
		return fmt.Errorf("%s has the list of members %v, not %v", f.home.Name, f.list.names(), q.Seeds)
	case f.mayBeMissed(): // else a founder that has waited could found a second cluster with this node
		return fmt.Errorf("%s waits for a call from its former cluster", f.home.Name)
	case f.Barred() != nil && q.NextIncarnation == 0: // else the founder goes on with its entries
		return fmt.Errorf("%s has the entries of a later release", f.home.Name)
	case f.ignores(q.Incarnation):
		return fmt.Errorf("%s ignores this incarnation of %s, which was silent for too long", f.home.Name, q.Name)
	case f.founding.promise.to != 0 && f.founding.promise.to != bootstrapper:
		return fmt.Errorf("%s has given its promise to %s", f.home.Name, f.founding.promise.name)
	}
	f.founding.promise = promise{
		to:    bootstrapper,
		name:  q.Name,
		round: max(f.founding.promise.round, q.Round),
		joint: !f.list.agrees(&q.Header),
	}
	f.founding.asked = q.Candidates
	return nil
}

// releasePromise answers a founder that has given up its attempt.
func (f *forming) releasePromise(q *ReleaseRequest) {
	bootstrapper := q.bootstrapper(&q.Header)
	f.cfg.Process.recovery.endPledge(bootstrapper)
	f.founding.mu.Lock()
	defer f.founding.mu.Unlock()
	if f.founding.promise.to == bootstrapper && f.home.Cluster() == 0 && q.Round >= f.founding.promise.round {
		f.founding.promise = promise{}
	}
}
