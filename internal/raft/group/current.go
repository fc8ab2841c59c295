package group

import (
	"sync"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/forward"
)

// A currentReplica holds the running replica of a group. It is empty between incarnations or epochs, and after
// shutdown.
type currentReplica struct {
	replica atomic.Pointer[Replica]
}

// get returns the replica, or nil.
func (c *currentReplica) get() *Replica { return c.replica.Load() }

func (c *currentReplica) set(r *Replica) {
	r.life.current.Store(true)
	c.replica.Store(r)
}

// take removes the replica and returns it, or nil.
func (c *currentReplica) take() *Replica {
	r := c.replica.Swap(nil)
	if r != nil {
		r.life.current.Store(false)
	}
	return r
}

// knownLeader returns the result of [Group.KnownLeader].
func (c *currentReplica) knownLeader() (forward.Leader, bool) {
	r := c.get()
	if r == nil {
		return forward.Leader{}, false
	}
	leader, ok := r.Leader()
	if ok && r.Leads(leader.Incarnation) {
		return leader, r.Proposer.IsAccepting()
	}
	return leader, ok
}

// diskBytesForTransfers returns the size of the replica's log entries on disk that follow snapshots being sent.
func (c *currentReplica) diskBytesForTransfers() int64 {
	if r := c.get(); r != nil {
		return r.storage.diskBytesForTransfers()
	}
	return 0
}

// localReplicas lists the replicas of all groups of a process.
type localReplicas struct {
	metadata *currentReplica

	mu         sync.Mutex // guards partitions
	partitions []*currentReplica
}

func (l *localReplicas) addPartition(c *currentReplica) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.partitions = append(l.partitions, c)
}

// countPartitions returns the number of partition groups with a running replica.
func (l *localReplicas) countPartitions() (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.partitions {
		if c.get() != nil {
			n++
		}
	}
	return n
}

// diskBytesForTransfers returns the total size of the log entries on disk that follow snapshots being sent.
func (l *localReplicas) diskBytesForTransfers() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	bytes := l.metadata.diskBytesForTransfers()
	for _, c := range l.partitions {
		bytes += c.diskBytesForTransfers()
	}
	return bytes
}
