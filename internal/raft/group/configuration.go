package group

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// configChangeTimeout bounds one Raft configuration change.
const configChangeTimeout = 2 * time.Second

// Configuration changes the members of a Raft group. Changes succeed only on the leader.
type Configuration struct {
	node       *raftNode
	life       *lifetime
	fsm        *stateMachine
	leadership *Leadership

	scan changeScan
}

// submit submits a configuration change, and waits until it completes or the replica stops. It cannot
// simply wait on the future, which never resolves if Raft shuts down between committing and applying the
// change.
func (c *Configuration) submit(change func() raft.Future) error {
	result := make(chan error, 1)
	c.life.calls.Go(func() { result <- c.leadership.submit(change) })
	select {
	case err := <-result:
		return err
	case <-c.life.ctx.Done():
		return fmt.Errorf("replica is stopping: %w", c.life.ctx.Err())
	}
}

// AddNonvoter adds a node to the configuration as a non-voter.
func (c *Configuration) AddNonvoter(id transport.NodeID) error {
	err := c.submit(func() raft.Future {
		return c.node.raft.AddNonvoter(id.RaftID(), id.RaftAddress(), 0, configChangeTimeout)
	})
	if err != nil {
		return fmt.Errorf("adding %s: %w", id, err)
	}
	return nil
}

// AddVoter promotes a member to voter.
func (c *Configuration) AddVoter(id transport.NodeID) error {
	err := c.submit(func() raft.Future {
		return c.node.raft.AddVoter(id.RaftID(), id.RaftAddress(), 0, configChangeTimeout)
	})
	if err != nil {
		return fmt.Errorf("promoting %s: %w", id, err)
	}
	return nil
}

// DemoteVoter demotes a voter to non-voter.
func (c *Configuration) DemoteVoter(id transport.NodeID) error {
	err := c.submit(func() raft.Future { return c.node.raft.DemoteVoter(id.RaftID(), 0, configChangeTimeout) })
	if err != nil {
		return fmt.Errorf("demoting %s: %w", id, err)
	}
	return nil
}

// RemoveServer removes a server from the configuration.
func (c *Configuration) RemoveServer(id transport.NodeID) error {
	err := c.submit(func() raft.Future { return c.node.raft.RemoveServer(id.RaftID(), 0, configChangeTimeout) })
	if err != nil {
		return fmt.Errorf("removing %s: %w", id, err)
	}
	return nil
}

// PendingChange returns the index of the latest configuration entry, or 0 if that is known to be committed.
func (c *Configuration) PendingChange() uint64 {
	return c.scan.find(c.fsm.log, c.node.raft.CommitIndex(), c.fsm.lastPosition())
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
		s.last, s.found = last, 0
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
