// Package membership decides which nodes belong to the cluster. It bootstraps or joins a cluster,
// admits, promotes and removes members, handles leader failover, and recovers from the loss of a
// quorum.
//
// A [Member] is in one of three phases: forming (it has no cluster yet), following, or leading (for
// one term). [Member.Run] and [Member.Serve] dispatch on the phase. Package health reports whether
// a member is alive.
package membership

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/membership/discovery"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// rolePause is the time between two looks whether this node can get its lasting role.
const rolePause = 25 * time.Millisecond

// Settings are the membership settings of a process. They are the same in all of its incarnations.
type Settings struct {
	// Members are the seeds that the user has given, sorted. Empty: the node is alone.
	Members []string
	// Seeds resolves Members to addresses.
	Seeds *discovery.Seeds
	// Listed is whether the user has given seeds. Otherwise this node is its only seed.
	Listed bool
	// Awaited is whether other nodes can know the address of this node before it starts. Then they
	// may have a cluster.
	Awaited bool
	// Expect is the bootstrap quorum. 0: a majority of Members.
	Expect int
	// MaxVoters is the maximum number of voters. Additional members are non-voters.
	MaxVoters int
	// DeadTimeout is the time after which the leader removes an unreachable member. 0: never.
	DeadTimeout time.Duration
	// KeepOld is whether the cluster recovers with old entries if newer ones are lost.
	KeepOld bool
	// Release is the release of imdgo.
	Release string
}

// Config describes one incarnation of a node to its cluster.
type Config struct {
	Settings
	// Address is the address that other nodes dial. The node's name can be older.
	Address string
	// Named is whether the user has given the cluster a name, which says who belongs to it.
	Named bool
	// Zone is the place of the node, "" if it is not known.
	Zone string
	// Hub has the sessions with other nodes.
	Hub *rpc.Hub
	// Dir is the data directory. Nil: there is none.
	Dir *datadir.Dir
	// Changed is called when the leader may have changed, a connection has broken, or the quorum is
	// lost. It must not wait. May be nil.
	Changed func()
	// PartitionLeadersChanging is [health.Config.LeadersChanging].
	PartitionLeadersChanging func()
	// HandOver gives the leadership, and this node's copies of partitions, to other members. It
	// returns false if something is left.
	HandOver func(context.Context, *Member) bool
	// Reporter has the rest of this node's report to the leader.
	Reporter health.Process
	// Now returns the wall clock.
	Now func() time.Time
	Log hclog.Logger
	// Fail stops the node after a panic.
	Fail func(error)
	// Process has the state that outlives an incarnation.
	Process *Process
}

// Process is the membership's state that all incarnations of a process share. The zero value is
// ready for use.
type Process struct {
	ignored   ignored
	changes   lock         // held while the configuration is changed
	goodbyes  atomic.Int32 // the nodes that ask to leave, and have no response yet
	ending    atomic.Bool  // Close or Leave has begun, and may still hand over copies of partitions
	closing   atomic.Bool  // the node has handed them over, and must not become leader
	recovery  recovery
	conflicts conflicts
	callers   callers
	namesakes namesakes
	listed    atomic.Bool   // this node is in the list of members; an incarnation cannot always ask again
	version   atomic.Uint64 // the highest version of a write that another node has reported
	abandoned atomic.Uint64 // see StatusResponse.Abandoned
}

// raiseVersion takes in the highest version that another node knows.
func (p *Process) raiseVersion(v uint64) {
	for known := p.version.Load(); v > known && !p.version.CompareAndSwap(known, v); known = p.version.Load() {
	}
}

// End records that Close or Leave has begun.
func (p *Process) End() { p.ending.Store(true) }

// Close records that the node has handed over its copies of partitions. It must not become leader
// any more.
func (p *Process) Close() { p.closing.Store(true) }

// Member is this node as a member of its cluster, during one incarnation.
type Member struct {
	*core
	// Steering has the calls of operators.
	Steering *Steering

	forming   *forming
	following *following
	lead      atomic.Pointer[leading] // see [Member.leading]
	detector  *detector
	changed   chan struct{} // has a token when the leader may have changed
	leaving   atomic.Bool   // the node has asked to leave, or is about to
}

// New returns the member of an incarnation. home is the group that holds the membership.
func New(cfg Config, home *group.Replica) *Member {
	c := &core{cfg: cfg, home: home, watched: &watched{Replica: home}, began: time.Now(), listed: &cfg.Process.listed}
	m := &Member{core: c, detector: newDetector(c), changed: make(chan struct{}, 1)}
	m.forming = &forming{core: c, named: make(chan struct{})}
	c.list, c.peers = &list{c}, &peers{core: c, handle: m.handle}
	m.following = &following{core: c, forming: m.forming, detector: m.detector}
	m.Steering = &Steering{core: c, member: m, drained: make(chan *drain, 1)}
	m.founding.promise = cfg.Process.recovery.pledged()
	if slices.Contains(cfg.Members, home.Name) {
		m.listed.Store(true)
	}
	m.Roster = newRoster(m)
	return m
}

// newRoster connects a member with internal/membership/health.
func newRoster(m *Member) *health.Roster {
	return health.New(health.Config{
		Home:    m.home,
		Hub:     m.cfg.Hub,
		Process: m.cfg.Reporter,
		Address: m.cfg.Address,
		MemberInfo: func() health.MemberInfo {
			return health.MemberInfo{
				Release:  m.cfg.Release,
				Protocol: protocol.Newest,
				Zone:     m.cfg.Zone,
				Durable:  m.home.IsDurable(),
				Budget:   m.home.Budget().Capacity,
				Seeds:    m.list.names(),
				InSeeds:  m.listed.Load(),
				CaughtUp: m.following.caughtUp.Load(),
				Stopping: m.leaving.Load() || m.isClosing(),
			}
		},
		Reported: func(id raft.ServerID, s health.MemberInfo) {
			if l := m.leading(); l != nil {
				l.budgets.report(m.home, id, s.Budget)
			}
		},
		Changed:         m.Disconnected,
		LeadersChanging: m.cfg.PartitionLeadersChanging,
		TakeOver:        func() { m.detector.stand(m.home.Context(), m.watched) },
		Now:             m.cfg.Now,
		Fail:            m.cfg.Fail,
		Log:             m.cfg.Log,
	})
}

// LeaderChanged implements [group.Membership].
func (m *Member) LeaderChanged() {
	wait.Notify(m.changed)
	m.Disconnected()
}

// RefusedOlder implements [group.Membership].
func (m *Member) RefusedOlder() {
	m.watched.refused.Store(true)
	wait.Notify(m.detector.woken)
}

// lock is a mutex that is waited for through a channel. It is held for as long as Raft needs, and
// a goroutine that waits for a sync.Mutex stops the time of a synctest bubble.
type lock struct {
	once  sync.Once
	token chan struct{}
}

// acquire waits for the lock, at most until ctx ends. The returned function releases it.
func (l *lock) acquire(ctx context.Context) (release func(), err error) {
	l.once.Do(func() { l.token = make(chan struct{}, 1) })
	select {
	case l.token <- struct{}{}:
		return func() { <-l.token }, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("waiting for another change of the members: %w", ctx.Err())
	}
}
