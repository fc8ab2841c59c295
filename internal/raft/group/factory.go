package group

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/internal/raft/proposer"
	"github.com/inelpandzic/imdgo/internal/raft/raftrpc"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/snapshot"
)

// commitTimeout is how long Raft waits before it sends the commit index to an idle follower. Raft adds
// up to 100% jitter. The timeout can be long, because raftrpc.Commits notifies followers much sooner.
// With a value of 50 ms, this timer used 1% of a core.
const commitTimeout = 500 * time.Millisecond

// newReplica returns a replica that has neither storage nor Raft.
func newReplica(g *Group, id *Identity) *Replica {
	r := &Replica{
		Identity:   id,
		group:      g,
		life:       newLifetime(g.cfg.Fail, g.cfg.Panicked),
		trigger:    proposer.NewTrigger(),
		logger:     g.cfg.Log,
		raftLogger: newRaftLogger(g.cfg.Log),
	}
	r.Leadership = &Leadership{replica: r}
	r.Configuration = &Configuration{replica: r}
	r.Voting = &Voting{replica: r}
	r.Versions = &Versions{replica: r}
	r.Versions.changedAt.Store(g.State.Clock())
	r.fsm = &stateMachine{replica: r, group: g}
	r.time = &timekeeper{replica: r}
	r.compactor = &compactor{replica: r, requested: make(chan struct{}, 1)}
	r.space = &logSpace{replica: r}
	return r
}

// openReplica returns a replica that has its storage, but no Raft yet. dir is the directory for the log and the
// snapshots, or "" to keep them in memory.
func (g *Group) openReplica(id *Identity, dir string) (*Replica, error) {
	r := newReplica(g, id)
	if dir == "" {
		r.openMemoryStorage()
		return r, nil
	}
	if err := r.openDiskStorage(dir); err != nil {
		r.life.cancel()
		return nil, err
	}
	return r, nil
}

// startReplica starts a replica that is empty, or resumes from dir; see openReplica.
func (g *Group) startReplica(id *Identity, pool *rpc.Pool, dir string) (*Replica, error) {
	r, err := g.openReplica(id, dir)
	if err != nil {
		return nil, err
	}
	if r.resumed && g.isMetadata() { // for a partition, see [Epochs.HideUntilCaughtUp]
		g.State.Visibility.HideDuringReplay()
	}
	r.connect(pool)
	if err := r.startRaft(r.raftConfig()); err != nil {
		return nil, r.abortStart(err)
	}
	r.rpc.Serve()
	return r, nil
}

// startFromState starts an in-memory replica from the group's current state, at the log position and with the voters
// that from specifies. resumed is the result of [Replica.Resumed].
func (g *Group) startFromState(id *Identity, pool *rpc.Pool, from Epoch, resumed bool) (*Replica, error) {
	r := newReplica(g, id)
	r.openMemoryStorage()
	r.resumed = resumed
	r.connect(pool)
	if err := r.fsm.continueAt(from.LogPosition, raft.Configuration{Servers: from.Voters}); err != nil {
		return nil, r.abortStart(err)
	}
	config := r.raftConfig()
	config.NoSnapshotRestoreOnStart = true // the state machine already holds the state
	if err := r.startRaft(config); err != nil {
		return nil, r.abortStart(err)
	}
	r.rpc.Serve()
	return r, nil
}

// abortStart closes a replica whose Raft has failed to start, and returns the error to report.
func (r *Replica) abortStart(cause error) error {
	r.life.cancel()
	return errors.Join(fmt.Errorf("starting Raft: %w", cause), r.log.Close(), r.rpc.Close())
}

// connect creates the transport and the proposer.
func (r *Replica) connect(pool *rpc.Pool) {
	g := r.group
	r.pool = pool
	r.raftLog = &raftLogStore{logStore: r.log, replica: r}
	r.rpc = raftrpc.New(raftrpc.Config{
		Pool:           pool,
		Group:          g.number,
		Self:           r.ID(),
		Cluster:        r.Cluster,
		Admit:          g.cfg.Admit,
		IsMember:       r.acceptsRaftFrom,
		Intercept:      r.intercept,
		Term:           r.currentTerm,
		Replicates:     r.isReplicatingTo,
		Log:            r.raftLog,
		MaxRequest:     g.role.maxEntrySize,
		HasLogSpace:    r.space.canAppend,
		Suspended:      r.Voting.isSuspended,
		OnVoteRejected: r.Voting.onRejected,
		Changed:        &r.changed,
		OnStart:        r.life.markStarted,
		Metrics:        g.cfg.Metrics,
		Fail:           g.cfg.Panicked,
		// All voters of a partition's epoch start at about the same time, and no timer would repeat a request that
		// arrives slightly too early.
		RetryUnstarted: !g.isMetadata(),
	})
	r.Proposer = proposer.New(proposer.Config{
		Log:     leaderLog{r},
		Space:   r.space,
		Limits:  g,
		Commits: r.rpc.Commits,
		Role:    g.role,
		State:   g.State.Planner,
		Trigger: r.trigger,
		Clock:   g.Clock,
		Metrics: g.cfg.Metrics,
		Logger:  r.logger,
	})
}

// acceptsRaftFrom is [raftrpc.Config.IsMember]. The local configuration may be stale, so a sender that is missing from
// it gets a second check.
func (r *Replica) acceptsRaftFrom(sender transport.NodeID, mayQuery bool) bool {
	if r.Servers().Contains(sender) {
		return true
	}
	isMember := r.group.cfg.IsMember
	return isMember == nil || isMember(r.life.ctx, sender, mayQuery)
}

// intercept is [raftrpc.Config.Intercept].
func (r *Replica) intercept(message any) (raft.RPCResponse, bool) {
	if response, handled := r.Voting.intercept(message); handled {
		return response, true
	}
	raftrpc.BypassVoterCheck(message, func() []raft.Server { return r.Servers() })
	return r.fsm.intercept(message)
}

// raftConfig returns the Raft configuration. The timeouts must tolerate a busy process: with a 150 ms
// leader lease, four spinning goroutines caused 18 elections in 10 s. Automatic snapshots are disabled,
// because Raft counts entries instead of bytes; see [compactor].
func (r *Replica) raftConfig() *raft.Config {
	c := raft.DefaultConfig()
	c.ProtocolVersion = raftrpc.ProtocolVersion
	c.LocalID = r.ID().RaftID()
	c.Logger = r.raftLogger
	c.MaxAppendEntries = raftrpc.MaxAppendEntries
	c.BatchApplyCh = false
	c.CommitTimeout = commitTimeout
	c.ShutdownOnRemove = false // the membership layer starts a new incarnation instead
	c.SnapshotThreshold = math.MaxUint64
	c.SnapshotInterval = 24 * time.Hour
	if !r.group.isMetadata() {
		c.HeartbeatTimeout = partitionRaftTimeout
		c.ElectionTimeout = partitionRaftTimeout
		c.LeaderLeaseTimeout = partitionRaftTimeout
		c.CommitTimeout = partitionRaftTimeout
	}
	return c
}

// startRaft starts Raft. Raft panics if it cannot read its log or write its term, and startRaft returns such a panic as
// an error.
func (r *Replica) startRaft(config *raft.Config) (err error) {
	defer func() {
		p := recover()
		if p == nil {
			return
		}
		if r.life.started.Load() {
			panic(p)
		}
		err = fmt.Errorf("%v", p)
	}()
	guarded, err := raftrpc.GuardTruncation(r.raftLog, func(err error) {
		r.logger.Warn("failed to replace conflicting log entries", "event", "log_replace_failed", "error", err)
	})
	if err != nil {
		return err
	}
	r.raft, err = raft.NewRaft(config, r.fsm, guarded, r.stable, r.snapshots, r.rpc)
	if err != nil {
		return err
	}
	// Raft calls the filter right after each change of its state, whereas it may drop what it sends to a channel.
	r.raft.RegisterObserver(raft.NewObserver(nil, false, func(*raft.Observation) bool {
		defer panics.Catch(r.life.handlePanic)
		r.changed.Broadcast()
		return false
	}))
	return nil
}

// deliverRestored is called after a snapshot is installed. The snapshot may include operations of local callers.
// This node never applied those itself, so deliverRestored looks up their results in the restored state.
func (g *Group) deliverRestored() {
	g.Writes.Restored(g.State.Clock(), func(first uint64, count int) ([]command.Result, bool) {
		return g.State.RetainedResults(g.Origin, first, count)
	})
}

// WriteSnapshot writes the group's state to the empty directory dir, as the first snapshot of a replica that starts at
// the position last with the given members.
func (g *Group) WriteSnapshot(dir string, id *Identity, last protocol.LogPosition, members Servers) (err error) {
	log, err := logstore.OpenDurable(logstore.DurableConfig{
		Path:             datadir.LogPathIn(dir),
		Incarnation:      uint64(id.Incarnation),
		Create:           true,
		Limit:            g.Budget().LogLimit,
		OnFull:           func() {},
		OnFailure:        func(error) {},
		WaitDisconnected: func() bool { return false },
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	if err := errors.Join(log.SetCluster(uint64(id.Cluster())),
		log.SetUint64([]byte(logstore.TermKey), last.Term)); err != nil {
		return err
	}
	files, err := snapshot.NewFileStore(snapshot.FileStoreConfig{
		Dir:      dir,
		Cluster:  func() uint64 { return uint64(id.Cluster()) },
		Finished: log.SetSnapshotIndex,
		Timeout:  snapshotStallTimeout,
		Log:      newRaftLogger(g.cfg.Log),
	})
	if err != nil {
		return err
	}
	view, err := g.State.View()
	if err != nil {
		return err
	}
	defer view.Close()
	voters := raft.Configuration{Servers: members}
	// The transport is only used to encode the addresses.
	sink, err := files.Create(1, last.Index, last.Term, voters, last.Index, new(raftrpc.Transport))
	if err != nil {
		return err
	}
	return snapshot.Persist(sink, view)
}
