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

// pollResult has the responses of several nodes.
type pollResult struct {
	responses map[string]StatusResponse // by the address that was asked
	errors    map[string]error          // of the nodes that have not answered, by their addresses
	gone      map[string]bool           // the voters that count as gone for good, by their IDs, see goneVoters
	durable   bool                      // this node has a data directory, so the others should have one, too
}

// strangerError is returned if a node of another service answers.
type strangerError struct {
	addr        string
	incarnation transport.Incarnation
	members     []string
}

func (e *strangerError) Error() string {
	return fmt.Sprintf("%s belongs to another service, with the members %q", e.addr, e.members)
}

// hasStranger reports whether a node of another service has an address that another incarnation
// had.
func (p pollResult) hasStranger(addr string, former transport.Incarnation) bool {
	stranger, rejected := new(strangerError), new(transport.RejectedError)
	return errors.As(p.errors[addr], &stranger) && stranger.incarnation != former ||
		errors.As(p.errors[addr], &rejected) && rejected.Reason == transport.WrongName
}

// refused reports whether no process listens at an address.
func (p pollResult) refused(addr string) bool { return errors.Is(p.errors[addr], syscall.ECONNREFUSED) }

// hasEnded reports whether the process at an address has certainly ended: no process listens there,
// or another one does. A node with a data directory may have moved.
func (p pollResult) hasEnded(addr string) bool {
	return p.refused(addr) || !p.durable && errors.Is(p.errors[addr], rpc.ErrMoved)
}

// poll asks all addresses but this node's own for the status.
func (ps *peers) poll(ctx context.Context, addrs []string) pollResult {
	return ps.pollGroup(ctx, ps.home, addrs)
}

// pollGroup is poll for the status of a group.
func (ps *peers) pollGroup(ctx context.Context, g *group.Replica, addrs []string) pollResult {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	p := pollResult{
		responses: make(map[string]StatusResponse),
		errors:    make(map[string]error),
		durable:   ps.home.IsDurable(),
	}
	elapsed, arrived := ps.home.Clock().Source.Elapsed, make(map[string]time.Duration)
	var mu sync.Mutex
	var wg panics.Group
	for _, addr := range addrs {
		if addr == ps.home.Name {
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
	for _, r := range p.responses { // a member may have been reached at another address only
		if _, ok := p.responses[r.Name]; !ok && ps.isName(r.Name) {
			p.responses[r.Name], arrived[r.Name] = r, elapsed()
		}
	}
	for addr, r := range p.responses {
		if r.Time > 0 { // that clock has advanced while this node waited for the others
			r.Time += int64(elapsed() - arrived[addr])
			p.responses[addr] = r
		}
	}
	return p
}

// pollFound adds the responses of the nodes that were found at the addresses of other members, and
// of the node that has this one's pledge, which may be neither a known member nor listed.
//
// The schedule that requires this: one of two voters is a job with the long name of a pod. The job
// ends, and the pod starts under a short form of the name. The other voter needs the pod's company,
// and has no other address for it.
func (ps *peers) pollFound(ctx context.Context, p pollResult, pledge promise) {
	var names []string
	if _, answered := p.responses[pledge.name]; pledge.name != "" && !answered && p.errors[pledge.name] == nil {
		names = append(names, pledge.name)
	}
	for _, err := range p.errors {
		if moved := new(rpc.MovedError); errors.As(err, &moved) && p.errors[moved.Found] == nil {
			if _, answered := p.responses[moved.Found]; !answered {
				names = append(names, moved.Found)
			}
		}
	}
	maps.Copy(p.responses, ps.poll(ctx, names).responses)
}

// newestVoters returns the voters of this node's cluster in the newest configuration that this node
// or an answer has.
//
// The schedule that requires this: B leaves A and C, joins again, and A dies and returns without
// its data. The entry with B's new vote has not arrived at C. So C believes that the cluster is A
// and C, and has lost its quorum. But B has all the data, and can lead with C's vote.
func (p pollResult) newestVoters(home *group.Replica) []string {
	voters, end := votersOf(home), home.End()
	for _, r := range p.responses {
		if r.Cluster == home.Cluster() && r.LastLog.After(end) && len(r.Voters) > 0 {
			voters, end = r.Voters, r.LastLog
		}
	}
	return voters
}

// survivors returns those of the newest voters that have answered, and still have their data.
func (p pollResult) survivors(home *group.Replica) []string {
	return slices.DeleteFunc(p.newestVoters(home), func(id string) bool {
		c := p.count([]string{id}, home.Identity)
		return c.Lost+c.Silent > 0
	})
}

// isKnownToSurvivor reports whether one of the newest voters answers and knows them all. If not,
// acknowledged writes from before the last change may be on members without a vote only.
//
// The schedule that requires this: c misses a write of a and b, and the entry that removes a. A job
// has both. b crashes. c is one of two voters, but lacks the write.
func (p pollResult) isKnownToSurvivor(voters []string, home *group.Replica) bool {
	knows := func(id raft.ServerID, known []string) bool {
		return slices.Contains(voters, string(id)) && slices.Equal(known, voters)
	}
	for _, r := range p.responses {
		if knows(raft.ServerID(transport.Address(r.Name, r.Incarnation)), r.Voters) {
			return true
		}
	}
	return knows(home.ServerID(), votersOf(home))
}

// votersOf returns the server IDs of the voters in this node's configuration.
func votersOf(home *group.Replica) (voters []string) {
	for _, s := range home.Servers() {
		if s.Suffrage == raft.Voter {
			voters = append(voters, string(s.ID))
		}
	}
	return voters
}

// hasSilent reports whether one of the members does not answer that may know a newer configuration.
//
// If a majority of the members follows the leader of another cluster, this node does not wait. A
// recovery would leave two clusters.
func (p pollResult) hasSilent(addrs []string, self *group.Identity) bool {
	elsewhere := 0
	for _, r := range p.responses {
		if r.Cluster != 0 && r.Cluster != self.Cluster() && r.Leader != "" {
			elsewhere++
		}
	}
	return elsewhere < quorum.Majority(len(addrs)) && slices.ContainsFunc(addrs, func(addr string) bool {
		_, answered := p.responses[addr]
		return !answered && !p.hasEnded(addr) && addr != self.Name
	})
}

// withLeader returns a response from a cluster with a leader, other than the node's own one.
//
// The schedule that requires the exception: a leader has lost its majority, and a member without a
// vote still follows it.
func (p pollResult) withLeader(own transport.ClusterID) (StatusResponse, bool) {
	for _, r := range p.responses {
		if r.Cluster != 0 && r.Cluster != own && r.Leader != "" {
			return r, true
		}
	}
	return StatusResponse{}, false
}

// count says how many voters of a cluster have lost their data.
//
// A barred voter can return with its data, so the other members keep their entries. The schedule:
// all three nodes go back to an older release at once. They get the later release again, one after
// the other. The first node must wait for the second node.
func (p pollResult) count(voters []string, self *group.Identity) (c quorum.Voters) {
	barred := 0
	for _, v := range voters {
		name, _, err := transport.SplitAddress(raft.ServerAddress(v))
		r, answers := p.responses[name]
		switch c.All++; {
		case p.restarted(v, self):
			if c.Lost++; r.HasNewerData {
				barred++
			}
		case err != nil || !answers && name != self.Name:
			c.Silent++
		}
	}
	if c.Judge(true, false) == quorum.GiveUp {
		c.Lost, c.Silent = c.Lost-barred, c.Silent+barred
	}
	return c
}

// crashed returns how many voters have caused the loss of the quorum. It excludes the survivors that
// have noticed the loss before this node, and have dropped their state as a result.
func (p pollResult) crashed(voters []string, self *group.Identity) int {
	return p.count(slices.DeleteFunc(slices.Clone(voters), func(id string) bool {
		name, _, err := transport.SplitAddress(raft.ServerAddress(id))
		return err == nil && p.responses[name].Abandoned == self.Cluster()
	}), self).Lost
}

// quorumLost reports whether a cluster with these voters can never have a leader again, because too
// many of them have begun another incarnation.
func (p pollResult) quorumLost(voters []string, self *group.Identity) bool {
	return p.count(voters, self).Judge(true, false) != quorum.Wait
}

// restarted reports whether the node of a server ID has begun another incarnation. Silence proves
// nothing.
func (p pollResult) restarted(id string, self *group.Identity) bool {
	if p.gone[id] {
		return true
	}
	name, incarnation, err := transport.SplitAddress(raft.ServerAddress(id))
	if err != nil {
		return false
	}
	if name == self.Name {
		return incarnation != self.Incarnation
	}
	if p.hasStranger(name, incarnation) {
		return !p.durable // with a data directory, the node may be at another address now
	}
	r, ok := p.responses[name]
	if ok && r.Incarnation == incarnation && r.Cluster != self.Cluster() && self.Cluster() != 0 {
		// It belongs to another cluster, or has no part in the one that this node has founded.
		return r.Cluster != 0 || slices.Contains(r.Ignored, self.Incarnation)
	}
	// A node with a data directory may have come to the address of another one that has moved.
	return ok && r.Incarnation != incarnation && (r.Name == name || !r.Durable)
}
