package group

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// configChangeTimeout bounds one Raft configuration change.
const configChangeTimeout = 2 * time.Second

// Configuration changes the members of a Raft group. Changes succeed only on the leader.
type Configuration struct {
	replica *Replica

	scan       changeScan
	lastResend atomic.Pointer[time.Time] // when AddLearner last triggered replication

	isAddingLearner atomic.Bool // see startAddingLearner
}

// submit submits a configuration change, and waits until it completes or the replica stops. It cannot
// simply wait on the future, which never resolves if Raft shuts down between committing and applying the
// change.
func (c *Configuration) submit(change func() raft.Future) error {
	r := c.replica
	result := make(chan error, 1)
	r.life.calls.Go(func() { result <- r.Leadership.submit(change) })
	select {
	case err := <-result:
		return err
	case <-r.life.ctx.Done():
		return fmt.Errorf("replica is stopping: %w", r.life.ctx.Err())
	}
}

// AddNonvoter adds a node to the configuration as a non-voter.
func (c *Configuration) AddNonvoter(id transport.NodeID) error {
	err := c.submit(func() raft.Future {
		return c.replica.raft.AddNonvoter(id.RaftID(), id.RaftAddress(), 0, configChangeTimeout)
	})
	if err != nil {
		return fmt.Errorf("adding %s: %w", id, err)
	}
	return nil
}

// AddVoter promotes a member to voter.
func (c *Configuration) AddVoter(id transport.NodeID) error {
	err := c.submit(func() raft.Future {
		return c.replica.raft.AddVoter(id.RaftID(), id.RaftAddress(), 0, configChangeTimeout)
	})
	if err != nil {
		return fmt.Errorf("promoting %s: %w", id, err)
	}
	return nil
}

// DemoteVoter demotes a voter to non-voter.
func (c *Configuration) DemoteVoter(id transport.NodeID) error {
	err := c.submit(func() raft.Future { return c.replica.raft.DemoteVoter(id.RaftID(), 0, configChangeTimeout) })
	if err != nil {
		return fmt.Errorf("demoting %s: %w", id, err)
	}
	return nil
}

// RemoveServer removes a server from the configuration.
func (c *Configuration) RemoveServer(id transport.NodeID) error {
	err := c.submit(func() raft.Future { return c.replica.raft.RemoveServer(id.RaftID(), 0, configChangeTimeout) })
	if err != nil {
		return fmt.Errorf("removing %s: %w", id, err)
	}
	return nil
}

// resendInterval is the minimum time between attempts to resume replication to a lagging non-voter.
const resendInterval = 100 * time.Millisecond

// maxLearnerLag is how many log entries a non-voter may lag and still count as ready for the next epoch.
// When the leader seals the epoch, it waits for the non-voter to receive the remaining entries; see
// [Leadership.finishLog].
const maxLearnerLag = 8

// AddLearner adds node as a non-voter, so that it receives a snapshot and the log. The caller must repeat
// the call until it returns true, which means that node has nearly caught up. AddLearner does not wait for
// the configuration change, which may never commit if another voter is down.
func (c *Configuration) AddLearner(node transport.NodeID) (ready bool) {
	r := c.replica
	r.Versions.wakeForChange()
	if !r.Versions.IsSettled() {
		return false
	}
	if !r.Servers().Contains(node) {
		c.startAddingLearner(node)
		return false
	}
	if r.MatchIndex(node)+maxLearnerLag >= r.raft.LastIndex() {
		return true
	}
	// After a failed append, Raft does not retry until the next log entry or its one-minute timeout.
	if last := c.lastResend.Load(); last == nil || time.Since(*last) > resendInterval {
		now := time.Now()
		c.lastResend.Store(&now)
		r.Leadership.triggerReplication()
	}
	return false
}

// startAddingLearner adds a non-voter in the background, unless that is already in progress. On a slow disk, repeated
// requests would pile up. Raft would still be appending them when the epoch is sealed, so the learner would lack the
// end of the log, and have to start over.
func (c *Configuration) startAddingLearner(node transport.NodeID) {
	wasAdding := c.isAddingLearner.Swap(true)
	if wasAdding {
		return
	}
	c.replica.life.calls.Go(func() {
		defer c.isAddingLearner.Store(false)
		_ = c.AddNonvoter(node) // on failure, the next call of AddLearner retries
	})
}

// RemoveLearner removes a non-voter that [Configuration.AddLearner] added.
func (c *Configuration) RemoveLearner(node transport.NodeID) {
	if suffrage, ok := c.replica.Servers().Suffrage(node); ok && suffrage == raft.Nonvoter {
		c.replica.life.calls.Go(func() { _ = c.RemoveServer(node) })
	}
}

// PendingChange returns the index of the latest configuration entry, or 0 if that is known to be committed.
func (c *Configuration) PendingChange() uint64 {
	return c.scan.find(c.replica.log, c.replica.raft.CommitIndex(), c.replica.fsm.lastPosition())
}

// A changeScan searches the uncommitted end of a log for a configuration entry. It caches the result, because after a
// restart no entry is known to be committed until there is a leader.
type changeScan struct {
	mu    sync.Mutex
	last  protocol.LogPosition
	found uint64
}

func (s *changeScan) find(log raft.LogStore, committed uint64, last protocol.LogPosition) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.last != last {
		s.last = last
		s.found = 0
		for index := last.Index; index > committed && s.found == 0; index-- {
			var entry raft.Log
			err := log.GetLog(index, &entry)
			if errors.Is(err, raft.ErrLogNotFound) { // the rest is in a snapshot
				break
			}
			if err != nil || entry.Type == raft.LogConfiguration { // an unreadable entry may be one
				s.found = index
			}
		}
	}
	if s.found <= committed {
		return 0
	}
	return s.found
}

// Servers is a Raft configuration. Its methods present the servers by their node IDs, and keep their order.
type Servers []raft.Server

// NewServers returns the configuration with the given members.
func NewServers(voters, nonVoters []transport.NodeID) (servers Servers) {
	for _, id := range voters {
		servers = append(servers, raft.Server{Suffrage: raft.Voter, ID: id.RaftID(), Address: id.RaftAddress()})
	}
	for _, id := range nonVoters {
		servers = append(servers, raft.Server{Suffrage: raft.Nonvoter, ID: id.RaftID(), Address: id.RaftAddress()})
	}
	return servers
}

// IDs returns all members.
func (s Servers) IDs() []transport.NodeID {
	ids := make([]transport.NodeID, len(s))
	for i, server := range s {
		ids[i] = transport.NodeID(server.ID)
	}
	return ids
}

// Voters returns the voters, or nil if there are none.
func (s Servers) Voters() (ids []transport.NodeID) {
	for _, server := range s {
		if server.Suffrage == raft.Voter {
			ids = append(ids, transport.NodeID(server.ID))
		}
	}
	return ids
}

// CountVoters returns the number of voters.
func (s Servers) CountVoters() (n int) {
	for _, server := range s {
		if server.Suffrage == raft.Voter {
			n++
		}
	}
	return n
}

// Suffrage returns the suffrage of a node, or false if it is not a member.
func (s Servers) Suffrage(id transport.NodeID) (raft.ServerSuffrage, bool) {
	for _, server := range s {
		if server.ID == id.RaftID() {
			return server.Suffrage, true
		}
	}
	return 0, false
}

// Contains reports whether a node is a member.
func (s Servers) Contains(id transport.NodeID) bool {
	_, ok := s.Suffrage(id)
	return ok
}

// IsVoter reports whether a node is a voter.
func (s Servers) IsVoter(id transport.NodeID) bool {
	suffrage, ok := s.Suffrage(id)
	return ok && suffrage == raft.Voter
}

// OtherVoters returns the voters except id.
func (s Servers) OtherVoters(id transport.NodeID) (ids []transport.NodeID) {
	for _, server := range s {
		if server.Suffrage == raft.Voter && server.ID != id.RaftID() {
			ids = append(ids, transport.NodeID(server.ID))
		}
	}
	return ids
}

// Names returns the names of the members, except for those whose IDs are malformed.
func (s Servers) Names() []string { return transport.Names(s.IDs()) }

// ContainsName reports whether any incarnation of the named node is a member.
func (s Servers) ContainsName(name string) bool {
	for _, server := range s {
		if id := transport.NodeID(server.ID); id.Name() == name && id.IsValid() {
			return true
		}
	}
	return false
}
