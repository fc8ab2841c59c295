// Package membership decides which nodes belong to the cluster.
//
// A [Member] lasts for one incarnation of a node. It drives the state machine of package lifecycle, which
// bootstraps, joins and recovers clusters. On the leader, it admits, promotes and removes members, by the rules of
// package quorum and the reports of package health.
//
// A Member also runs packages failover, operator, budget, clocksync and upgrade, and carries their requests.
package membership

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/membership/clocksync"
	"github.com/inelpandzic/imdgo/internal/membership/discovery"
	"github.com/inelpandzic/imdgo/internal/membership/failover"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/membership/lifecycle"
	"github.com/inelpandzic/imdgo/internal/membership/operator"
	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// rolePollInterval is how often a node retries while it waits for a role change, such as its promotion.
const rolePollInterval = 25 * time.Millisecond

// Settings are the membership settings of a process. They do not change when the node rejoins as a new
// incarnation.
type Settings struct {
	// Members is the sorted seed list, as set by WithMembers. It is empty for a standalone node.
	Members []string
	// Seeds resolves the seed list to addresses.
	Seeds *discovery.Seeds
	// HasSeeds reports whether seeds are configured. Otherwise this node is the only seed.
	HasSeeds bool
	// FixedAddress reports whether other nodes can know this node's address before it starts. If so, they
	// may already have formed a cluster, and will contact this node.
	FixedAddress bool
	// BootstrapQuorum is the number of seeds that must agree to bootstrap a cluster. Zero means a majority
	// of Members.
	BootstrapQuorum int
	// MaxVoters is the maximum number of voters. Additional members are non-voters.
	MaxVoters int
	// DeadTimeout is the time after which the leader removes an unreachable member. Zero means never.
	DeadTimeout time.Duration
	// UncleanRecovery allows recovery even if acknowledged writes are lost.
	UncleanRecovery bool
	// Release is the version of imdgo that the process runs.
	Release string
}

// Config configures one incarnation of a node.
type Config struct {
	Settings
	// Address is the address that other nodes dial. It differs from the node's name if the node has resumed
	// from its data directory at a new address.
	Address string
	// HasClusterName reports whether the user named the cluster. If so, the name decides which nodes belong
	// together, rather than their seeds.
	HasClusterName bool
	// Zone is the node's availability zone, or empty if unknown.
	Zone string
	// Pool holds the connections to other nodes.
	Pool *rpc.Pool
	// Dir is the data directory, or nil if there is none.
	Dir *datadir.Dir
	// Changed, if not nil, is called when the leader may have become unreachable or been replaced: after a
	// leader change, a broken connection, a change in a member's health, or the loss of the quorum. It must
	// not block.
	Changed func()
	// PartitionLeadersChanging, if not nil, is called just before the health tracker records a new leader for
	// any partition.
	PartitionLeadersChanging func()
	// HandOver transfers the leadership and this node's partition replicas to other members. It reports
	// whether it transferred everything.
	HandOver func(context.Context, *Member) bool
	// Reporter supplies the statistics and events for this node's health report.
	Reporter health.Process
	// Now returns the wall clock time.
	Now func() time.Time
	Log hclog.Logger
	// Fail is called with the panic of a background goroutine. It must stop the node.
	Fail func(error)
	// Process holds the state that outlives an incarnation.
	Process *Process
}

// Process holds the membership state that all incarnations of a process share. The zero value is ready to
// use.
type Process struct {
	// Replaced holds the clusters that the node's cluster was recovered from. SplitBrain holds those that were
	// recovered from it although it kept running, and which therefore do not replace it.
	Replaced, SplitBrain ClusterSet

	machine       atomic.Pointer[machine] // of the latest incarnation
	configLock    chanMutex               // held during configuration changes
	pendingLeaves atomic.Int32            // leave requests that await a response
	// shutdownStarted is set when Close or Leave is called. The node may still be transferring its partition
	// replicas.
	shutdownStarted atomic.Bool
	// replicasTransferred is set once the node has transferred them. From then on, it must not become leader.
	replicasTransferred atomic.Bool
	conflicts           conflicts
	duplicates          duplicateState
	highestVersion      atomic.Uint64 // highest cache entry version that another node reported
	minVersion          atomic.Uint64 // lower bound for the next cache entry version; 0 before any recovery
}

// observeVersion records the highest cache entry version that another node reported.
func (p *Process) observeVersion(v uint64) {
	for known := p.highestVersion.Load(); v > known && !p.highestVersion.CompareAndSwap(known, v); {
		known = p.highestVersion.Load()
	}
}

// MarkStopping records that Close or Leave has started.
func (p *Process) MarkStopping() { p.shutdownStarted.Store(true) }

// MarkClosing records that the node has transferred its partition replicas and must no longer become
// leader.
func (p *Process) MarkClosing() { p.replicasTransferred.Store(true) }

// A Member manages a node's cluster membership during one incarnation.
type Member struct {
	*local
	// Health tracks the health of all members.
	Health *health.Tracker
	// Operator handles administrative requests, such as draining a member.
	Operator *operator.Operator

	peers             *peers
	clock             *clocksync.Syncer
	driver            *driver
	currentLeadership atomic.Pointer[leadership] // see [Member.leadership]
	detector          *failover.Detector
	metadataWatch     *failover.Group // the detector's state for the metadata group
	leaderChanged     chan struct{}   // signaled when the leader may have changed
	leaving           atomic.Bool     // Leave was called, so the leader may remove this node
}

// New returns the Member of an incarnation, given its replica of the metadata group.
func New(cfg Config, metadata *group.Replica) *Member {
	policy := cfg.policyFor(cfg.Members, cfg.BootstrapQuorum)
	n := &local{cfg: cfg, policy: policy, metadata: metadata, machine: cfg.Process.newMachine(lifecycle.Config{
		Policy:          policy,
		Self:            metadata.ID(),
		Cluster:         metadata.Cluster(),
		HasLog:          metadata.Resumed(),
		Address:         cfg.Address,
		Zone:            cfg.Zone,
		Durable:         metadata.IsDurable(),
		InSeeds:         slices.Contains(cfg.Members, metadata.Name),
		HasSeeds:        cfg.HasSeeds,
		DeadTimeout:     cfg.DeadTimeout,
		UncleanRecovery: cfg.UncleanRecovery,
	})}
	m := &Member{local: n, metadataWatch: &failover.Group{Replica: metadata}, leaderChanged: make(chan struct{}, 1)}
	m.peers = &peers{local: n, handle: m.handle}
	m.clock = clocksync.New(metadata, m.peers, cfg.Now, cfg.Log)
	m.detector = failover.New(failover.Config{
		Metadata:         m.metadataWatch,
		Peers:            m.peers,
		Pool:             cfg.Pool,
		LeaderIneligible: m.isLeaderIneligible,
		Log:              cfg.Log,
		Fail:             cfg.Fail,
	})
	m.Operator = operator.New(operator.Config{
		Metadata: metadata,
		Peers:    m.peers,
		Pool:     cfg.Pool,
		Address:  cfg.Address,
		HandOver: func(ctx context.Context) bool { return cfg.HandOver(ctx, m) },
		Now:      cfg.Now,
		Log:      cfg.Log,
	})
	m.Health = newHealthTracker(m)
	m.driver = &driver{local: n, peers: m.peers, health: m.Health, clock: m.clock, detector: m.detector,
		forced: make(chan chan error)}
	return m
}

// newHealthTracker returns a health tracker that is wired to m.
func newHealthTracker(m *Member) *health.Tracker {
	return health.New(health.Config{
		Metadata: m.metadata,
		Pool:     m.cfg.Pool,
		Reporter: m.cfg.Reporter,
		Address:  m.cfg.Address,
		MemberInfo: func() health.MemberInfo {
			return health.MemberInfo{
				Release:  m.cfg.Release,
				Protocol: protocol.Newest,
				Zone:     m.cfg.Zone,
				Durable:  m.metadata.IsDurable(),
				Budget:   m.metadata.Budget().Capacity,
				Seeds:    m.seedNames(),
				InSeeds:  m.status().IsSeed,
				CaughtUp: m.status().CaughtUp,
				Stopping: m.leaving.Load() || m.isLeaderIneligible(),
				State:    m.State(),
			}
		},
		OnReport: func(id transport.NodeID, s health.MemberInfo) {
			if l := m.leadership(); l != nil {
				l.budgets.Report(m.metadata, id, s.Budget)
			}
		},
		OnHealthChange:          m.Disconnected,
		OnPartitionLeaderChange: m.cfg.PartitionLeadersChanging,
		Campaign:                func() { m.detector.Campaign(m.metadata.Context(), m.metadataWatch) },
		Now:                     m.cfg.Now,
		Fail:                    m.cfg.Fail,
		Log:                     m.cfg.Log,
	})
}

// LeaderChanged implements [group.Membership].
func (m *Member) LeaderChanged() {
	wait.Notify(m.leaderChanged)
	m.Disconnected()
}

// RejectedStaleCandidate implements [group.Membership].
func (m *Member) RejectedStaleCandidate() { m.detector.RejectedStaleCandidate(m.metadataWatch) }

// Disconnected is called when a connection to another node breaks.
func (m *Member) Disconnected() {
	m.detector.Wake()
	if m.cfg.Changed != nil {
		m.cfg.Changed()
	}
}

// CheckInService returns an error while an operator keeps this node out of service.
func (m *Member) CheckInService() error { return m.Operator.CheckInService() }

// isLeaderIneligible reports whether this node must not become leader, because it is closing or drained.
func (m *Member) isLeaderIneligible() bool {
	return m.cfg.Process.replicasTransferred.Load() || m.CheckInService() != nil
}

// IsOutOfService reports whether this node is out of service, because it is shutting down or drained.
func (m *Member) IsOutOfService() bool {
	return m.cfg.Process.shutdownStarted.Load() || m.CheckInService() != nil
}

// chanMutex is a mutex built on a channel. It replaces sync.Mutex because it is held across Raft operations,
// and waiting on a sync.Mutex keeps synctest's clock from advancing.
type chanMutex struct {
	once  sync.Once
	token chan struct{}
}

// acquire waits for the lock or for ctx to be done. The returned function releases the lock.
func (l *chanMutex) acquire(ctx context.Context) (release func(), err error) {
	l.once.Do(func() { l.token = make(chan struct{}, 1) })
	select {
	case l.token <- struct{}{}:
		return func() { <-l.token }, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("waiting for another configuration change: %w", ctx.Err())
	}
}
