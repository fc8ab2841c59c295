package membership

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// core is the state that all parts of a [Member] share.
type core struct {
	// Roster knows how all members do.
	Roster *health.Roster

	cfg        Config
	home       *group.Replica
	watched    *watched // the home group
	list       *list
	peers      *peers
	began      time.Time // of this incarnation
	leaderless time.Time // when the last leader was lost; zero if there is a leader; only Run uses it
	founding   founding
	founders   atomic.Uint32         // their lowest level, if this node has founded the cluster
	listed     *atomic.Bool          // see Process
	drain      atomic.Pointer[drain] // nil: no operator wants to take this node out of service

	rolePending atomic.Bool // CheckRole has not succeeded since this node joined, or since it last failed
}

// Hub returns the sessions of this incarnation.
func (c *core) Hub() *rpc.Hub { return c.cfg.Hub }

// Home returns the replica of the group that holds the membership.
func (c *core) Home() *group.Replica { return c.home }

// IsMember reports whether a server is in the configuration.
func (c *core) IsMember(id raft.ServerID) bool {
	return slices.ContainsFunc(c.home.Servers(), func(s raft.Server) bool { return s.ID == id })
}

func (c *core) server(id string) raft.Server {
	servers := c.home.Servers()
	if i := slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.ID) == id }); i >= 0 {
		return servers[i]
	}
	return raft.Server{}
}

// voters returns the number of voters without one of them.
func (c *core) voters(without raft.ServerID) (n int) {
	for _, s := range c.home.Servers() {
		if s.Suffrage == raft.Voter && s.ID != without {
			n++
		}
	}
	return n
}

func (c *core) isVoter(id raft.ServerID) bool { return c.voters(id) < c.voters("") }

// hasOthers reports whether there are members without a vote.
func (c *core) hasOthers() bool {
	return slices.ContainsFunc(c.home.Servers(), func(s raft.Server) bool { return s.Suffrage != raft.Voter })
}

// InService returns an error if an operator has taken this node out of service.
func (c *core) InService() error {
	if d := c.drain.Load(); d != nil && !d.ends.IsZero() {
		return fmt.Errorf("an operator has taken this node out of service until %s UTC",
			d.ends.UTC().Format(time.TimeOnly))
	}
	return nil
}

// isClosing reports whether this node must not become leader: it closes, or it is drained.
func (c *core) isClosing() bool { return c.cfg.Process.closing.Load() || c.InService() != nil }

// IsOut reports whether this node is out of service: it has begun to end, or it is drained.
func (c *core) IsOut() bool { return c.cfg.Process.ending.Load() || c.InService() != nil }

// HasEntries reports whether this node has the state and the time of its cluster. The time is only
// known from entries that were logged after this incarnation had begun. A node that has applied one
// of them has also applied everything before.
func (c *core) HasEntries() bool { return c.home.HasState() && c.home.Clock().Known() }

func (c *core) logClockAhead(ahead time.Duration) {
	c.cfg.Log.Warn("the clock of this machine had run ahead of the cluster's time; this node has gone back to the "+
		"cluster's time", "event", "clock_corrected", "offset", ahead)
}

// addresses returns the addresses of some servers in the configuration of a group.
func addresses(r *group.Replica, wanted func(raft.Server) bool) []string {
	var addrs []string
	for _, s := range r.Servers() {
		if addr, _, err := transport.SplitAddress(s.Address); err == nil && wanted(s) {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}
