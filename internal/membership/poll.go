package membership

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/membership/quorum"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// pollTimeout bounds one poll of several nodes.
const pollTimeout = 700 * time.Millisecond

// pollResult holds the outcome of polling several nodes.
type pollResult struct {
	responses    map[string]StatusResponse // by polled address
	errors       map[string]error          // by polled address
	presumedLost map[string]bool           // by server ID: voters presumed to be gone permanently; see lostVoters
	durable      bool                      // this node uses a data directory, so the others should too
}

// foreignNodeError reports that the responding node is configured for a different cluster.
type foreignNodeError struct {
	addr        string
	incarnation transport.Incarnation
	seeds       []string
}

func (e *foreignNodeError) Error() string {
	return fmt.Sprintf("%s belongs to an unrelated cluster with seeds %q", e.addr, e.seeds)
}

// hasForeignNode reports whether addr, which used to belong to the node with the incarnation previous, now
// belongs to a node that is configured for a different cluster.
func (p pollResult) hasForeignNode(addr string, previous transport.Incarnation) bool {
	foreign, rejected := new(foreignNodeError), new(transport.RejectedError)
	return errors.As(p.errors[addr], &foreign) && foreign.incarnation != previous ||
		errors.As(p.errors[addr], &rejected) && rejected.Reason == transport.WrongClusterName
}

// connRefused reports whether no process listens on addr.
func (p pollResult) connRefused(addr string) bool {
	return errors.Is(p.errors[addr], syscall.ECONNREFUSED)
}

// hasExited reports whether the process at addr has certainly exited: no process listens there, or another
// one does. If nodes use data directories, another process at the address proves nothing, because the
// original node may have resumed elsewhere.
func (p pollResult) hasExited(addr string) bool {
	return p.connRefused(addr) || !p.durable && errors.Is(p.errors[addr], rpc.ErrMoved)
}

// poll requests the status of all addrs except this node's own.
func (ps *peers) poll(ctx context.Context, addrs []string) pollResult {
	return ps.pollGroup(ctx, ps.metadata, addrs)
}

// pollGroup is like poll, but for group g.
func (ps *peers) pollGroup(ctx context.Context, g *group.Replica, addrs []string) pollResult {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	p := pollResult{
		responses: make(map[string]StatusResponse),
		errors:    make(map[string]error),
		durable:   ps.metadata.IsDurable(),
	}
	elapsed, arrived := ps.metadata.Clock().Source.Elapsed, make(map[string]time.Duration)
	var mu sync.Mutex
	var wg panics.Group
	for _, addr := range slices.Compact(slices.Sorted(slices.Values(addrs))) {
		if addr == ps.metadata.Name {
			continue
		}
		wg.Go(func() {
			r, err := call(ctx, ps, addr, methodStatus, StatusRequest{Group: g.Number()})
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				p.responses[addr], arrived[addr] = r, elapsed()
			} else {
				p.errors[addr] = err
			}
		})
	}
	wg.Wait()
	for _, r := range p.responses { // a member may have responded only under an alias
		if _, ok := p.responses[r.Name]; !ok && ps.isMemberName(r.Name) {
			p.responses[r.Name], arrived[r.Name] = r, elapsed()
		}
	}
	for addr, r := range p.responses {
		if r.Time > 0 { // add the time that this node spent waiting for the other responses
			r.Time += int64(elapsed() - arrived[addr])
			p.responses[addr] = r
		}
	}
	return p
}

// pollAdditional polls the nodes that p missed, and adds their responses to p. There are two kinds: nodes
// that responded at a member's address under a different name, and the recovering node to which this node
// made heldPromise. The recovering node may be neither a member nor a seed.
//
// Scenario: one of two voters is a batch job that advertises a pod's fully qualified name. The job exits,
// and the pod starts under a short form of the name. The other voter needs the pod in order to recover, and
// knows no other address for it.
func (ps *peers) pollAdditional(ctx context.Context, p pollResult, heldPromise promise) {
	var names []string
	if _, responded := p.responses[heldPromise.name]; heldPromise.name != "" && !responded &&
		p.errors[heldPromise.name] == nil {
		names = append(names, heldPromise.name)
	}
	for _, err := range p.errors {
		if moved := new(rpc.MovedError); errors.As(err, &moved) && p.errors[moved.Found] == nil {
			if _, responded := p.responses[moved.Found]; !responded {
				names = append(names, moved.Found)
			}
		}
	}
	maps.Copy(p.responses, ps.poll(ctx, names).responses)
}

// newestVoters returns the voters of the newest configuration known to this node or to a responding member.
//
// Scenario: B leaves A and C and rejoins. Then A dies and returns without its data. The entry that promotes
// B has not reached C, so C believes that the voters are A and C, and that the quorum is lost. But B holds
// all the data, and can lead with C's vote.
func (p pollResult) newestVoters(metadata *group.Replica) []string {
	voters, lastLog := votersOf(metadata), metadata.LastPosition()
	for _, r := range p.responses {
		if r.Cluster == metadata.Cluster() && r.LastLog.After(lastLog) && len(r.Voters) > 0 {
			voters, lastLog = r.Voters, r.LastLog
		}
	}
	return voters
}

// survivors returns the voters of the newest known configuration that responded and still hold their data.
func (p pollResult) survivors(metadata *group.Replica) []string {
	return slices.DeleteFunc(p.newestVoters(metadata), func(id string) bool {
		c := p.countVoters([]string{id}, metadata.Identity)
		return c.Lost+c.Unresponsive > 0
	})
}

// isKnownToSurvivor reports whether at least one voter of the newest configuration is reachable and holds
// that configuration in its own log. voters lists the voters of that configuration. If none holds it, writes
// acknowledged before the last configuration change may survive only on non-voters.
//
// Scenario: A, B and C vote. C misses a write that A and B acknowledge, and also the log entry that removes
// A. A non-voter receives both. Then B crashes. C is one of the two voters of the newest configuration, but
// lacks the write.
func (p pollResult) isKnownToSurvivor(voters []string, metadata *group.Replica) bool {
	knows := func(id raft.ServerID, known []string) bool {
		return slices.Contains(voters, string(id)) && slices.Equal(known, voters)
	}
	for _, r := range p.responses {
		if knows(raft.ServerID(transport.Address(r.Name, r.Incarnation)), r.Voters) {
			return true
		}
	}
	return knows(metadata.ServerID(), votersOf(metadata))
}

// votersOf returns the server IDs of the voters in this node's configuration.
func votersOf(metadata *group.Replica) (voters []string) {
	for _, s := range metadata.Servers() {
		if s.Suffrage == raft.Voter {
			voters = append(voters, string(s.ID))
		}
	}
	return voters
}

// hasUnresponsive reports whether one of addrs neither responded nor is known to have exited. Such a node
// may know a newer configuration, so it is worth waiting for.
//
// It returns false if a majority of the nodes already follows the leader of another cluster. If this node
// kept waiting and then recovered, there would be two clusters.
func (p pollResult) hasUnresponsive(addrs []string, self *group.Identity) bool {
	inOtherCluster := 0
	for _, r := range p.responses {
		if r.Cluster != 0 && r.Cluster != self.Cluster() && r.Leader != "" {
			inOtherCluster++
		}
	}
	return inOtherCluster < quorum.Majority(len(addrs)) && slices.ContainsFunc(addrs, func(addr string) bool {
		_, responded := p.responses[addr]
		return !responded && !p.hasExited(addr) && addr != self.Name
	})
}

// otherClusterWithLeader returns a response from a cluster, other than own, that has a leader.
//
// The node's own cluster is excluded because a non-voter may still follow a leader that has lost its
// majority.
func (p pollResult) otherClusterWithLeader(own transport.ClusterID) (StatusResponse, bool) {
	for _, r := range p.responses {
		if r.Cluster != 0 && r.Cluster != own && r.Leader != "" {
			return r, true
		}
	}
	return StatusResponse{}, false
}

// countVoters classifies voters as lost (restarted without their data), unresponsive or alive.
//
// A voter that was rolled back to an older release still holds the newer release's data on disk, and can
// return with it. If counting it as lost would make the other members drop their data, it counts as
// unresponsive instead. Scenario: all three nodes are rolled back at the same time, and then upgraded again
// one by one. The first must wait for the second.
func (p pollResult) countVoters(voters []string, self *group.Identity) (c quorum.Voters) {
	withNewerData := 0
	for _, v := range voters {
		name, _, err := transport.SplitAddress(raft.ServerAddress(v))
		r, responded := p.responses[name]
		switch c.All++; {
		case p.hasRestarted(v, self):
			if c.Lost++; r.HasNewerReleaseData {
				withNewerData++
			}
		case err != nil || !responded && name != self.Name:
			c.Unresponsive++
		}
	}
	if c.Decide(true, false) == quorum.Abandon {
		c.Lost, c.Unresponsive = c.Lost-withNewerData, c.Unresponsive+withNewerData
	}
	return c
}

// countCrashed returns how many voters caused the loss of the quorum by losing their data. It excludes voters
// that noticed the loss before this node did, and restarted because of it.
func (p pollResult) countCrashed(voters []string, self *group.Identity) int {
	return p.countVoters(slices.DeleteFunc(slices.Clone(voters), func(id string) bool {
		name, _, err := transport.SplitAddress(raft.ServerAddress(id))
		return err == nil && p.responses[name].AbandonedCluster == self.Cluster()
	}), self).Lost
}

// quorumLost reports whether a cluster with these voters can never elect a leader again, because too many
// of them have started a new incarnation.
func (p pollResult) quorumLost(voters []string, self *group.Identity) bool {
	return p.countVoters(voters, self).Decide(true, false) != quorum.Wait
}

// hasRestarted reports whether the node with the given server ID has restarted under a new identity, or is
// otherwise known never to vote again. Silence alone proves nothing.
func (p pollResult) hasRestarted(id string, self *group.Identity) bool {
	if p.presumedLost[id] {
		return true
	}
	name, incarnation, err := transport.SplitAddress(raft.ServerAddress(id))
	if err != nil {
		return false
	}
	if name == self.Name {
		return incarnation != self.Incarnation
	}
	if p.hasForeignNode(name, incarnation) {
		return !p.durable // with a data directory, the node may have moved
	}
	r, ok := p.responses[name]
	if ok && r.Incarnation == incarnation && r.Cluster != self.Cluster() && self.Cluster() != 0 {
		// The incarnation is unchanged, but it will never vote if it belongs to another cluster, or ignores
		// this node as a bootstrapper.
		return r.Cluster != 0 || slices.Contains(r.IgnoredBootstrappers, self.Incarnation)
	}
	// If a node with a data directory responds under another name, it has only taken over the address, and
	// the original node may be running elsewhere.
	return ok && r.Incarnation != incarnation && (r.Name == name || !r.Durable)
}
