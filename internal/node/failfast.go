package node

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
)

// minSearchTime is the least time for which calls wait while a node searches for a cluster. A short timeout is meant
// for requests, and says nothing about how long the other nodes take to start.
const minSearchTime = 10 * time.Second

// A search lasts from a node's start, or from when it has left a cluster, until it knows a leader.
type search struct {
	started   chan struct{} // signaled when the node has left a cluster
	isOverdue atomic.Bool   // the current search has taken too long for calls to wait
}

// limitSearches makes calls fail fast during the rest of each search that outlasts the default timeout.
func (n *Node) limitSearches(ctx context.Context) {
	for {
		patience, cancel := context.WithTimeout(ctx, max(n.cfg.Timeout, minSearchTime))
		isFound := n.connectivityChanged.Await(patience, n.hasLeader)
		cancel()
		if !isFound && ctx.Err() == nil {
			n.search.isOverdue.Store(true)
			n.interruptCalls()
			n.connectivityChanged.Await(ctx, n.hasLeader)
			n.search.isOverdue.Store(false)
		}
		select {
		case <-ctx.Done():
			return
		case <-n.search.started:
		}
	}
}

func (n *Node) hasLeader() bool {
	m := n.member.Load()
	if m == nil {
		return false
	}
	_, ok := m.Metadata().Leader()
	return ok
}

// noQuorum returns the reason why calls should fail immediately instead of waiting for a leader, or nil.
func (n *Node) noQuorum() error {
	m := n.member.Load()
	isOverdue := n.search.isOverdue.Load() && !n.hasLeader()
	lacksVoters := m != nil && m.LostQuorum() != nil
	switch {
	case lacksVoters && (isOverdue || n.leaderChanges.total() > 0): // after a full restart, they may be about to start
		return errs.ErrQuorumLost
	case isOverdue:
		return errs.ErrNoCluster
	}
	return nil
}

// interruptCalls fails the calls that wait for a leader, if they should no longer.
func (n *Node) interruptCalls() {
	if reason := n.noQuorum(); reason != nil {
		n.metadata.Writes.Interrupt(reason)
		n.partitions.Interrupt(reason)
	}
}
