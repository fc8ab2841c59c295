package cluster

import (
	"context"
	"time"

	"github.com/hashicorp/raft"
)

// removeDead removes one member that has been unreachable for too long.
//
// It does so only while this node reaches a majority of the voters. So if the network is divided,
// the smaller part removes nobody. One member at a time: the next look counts the voters anew.
func (m *Member) removeDead(ctx context.Context) {
	release, err := m.cfg.Process.changes.acquire(ctx)
	if err != nil {
		return // this node leads no more
	}
	defer release()
	dead, silent := m.deadMember()
	if dead.ID == "" {
		return
	}
	if err := m.home.RemoveServer(dead.ID); err != nil {
		m.cfg.Log.Debug("removing a dead member", "node", dead.ID, "error", err)
		return
	}
	m.cfg.Log.Warn("removed a dead member from the cluster; it joins again if it comes back", "event", "member_removed",
		"node", dead.ID, "unreachable-for", silent)
}

// deadMember returns the member that has been silent for the longest time, if that is too long, and
// how long it was. It returns no member if this node does not reach a majority of the voters.
func (m *Member) deadMember() (dead raft.Server, silent time.Duration) {
	m.roster.mu.Lock()
	defer m.roster.mu.Unlock()
	voters, reachable := 0, 0
	for _, s := range m.home.Servers() {
		k := m.roster.of(s.ID)
		alive := s.ID == m.home.ServerID() || k.silent < maxQuiet
		if s.Suffrage == raft.Voter {
			voters++
			if alive {
				reachable++
			}
		}
		if timeout := m.cfg.DeadTimeout; !alive && timeout > 0 && k.silent >= max(timeout, silent) {
			dead, silent = s, k.silent
		}
	}
	if reachable < majority(voters) {
		return raft.Server{}, 0
	}
	return dead, silent
}
