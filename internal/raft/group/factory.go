package group

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/internal/raft/proposer"
	"github.com/inelpandzic/imdgo/internal/raft/raftrpc"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/snapshot"
)

// commitTimeout is how long Raft waits before it sends the commit index to an idle follower. Raft adds
// up to 100% jitter. The timeout can be long, because raftrpc.Commits notifies followers much sooner.
// With a value of 50 ms, this timer used 1% of a core.
const commitTimeout = 500 * time.Millisecond

// A replicaFactory assembles the replicas of one group, and connects each to the parts that outlive it.
type replicaFactory struct {
	Config
	number uint16
	role   role
	origin uint64

	state   *fsm.Machine
	clock   *clock.Clock
	writes  *forward.Queue
	sender  *forward.Sender
	limits  *limits
	seen    *seenTracker
	contact *leaderContact
	current *currentReplica
	disk    metrics.Stopwatch

	local      *localReplicas // this and the next two fields belong to the whole process
	dir        directory
	quorumLost func() bool

	maxSnapshotSize func() int64
	otherLogs       func() (bytes int64, useReserve bool)
}

// start starts a replica that is empty, or resumes from disk. dir is the directory for the log and the snapshots, or ""
// to keep them in memory.
func (f *replicaFactory) start(id *Identity, pool *rpc.Pool, dir string) (*Replica, error) {
	r, err := f.open(id, dir)
	if err != nil {
		return nil, err
	}
	if r.storage.resumed {
		f.role.onResume()
	}
	f.connect(r, pool)
	return serve(r, f.startRaft(r, f.raftConfig(r)))
}

// startFromState starts an in-memory replica from the group's current state, at the log position and with the voters
// that from specifies. resumed is the result of [Replica.Resumed].
func (f *replicaFactory) startFromState(id *Identity, pool *rpc.Pool, from Epoch, resumed bool) (*Replica, error) {
	r, err := f.open(id, "")
	if err != nil {
		return nil, err
	}
	r.storage.resumed = resumed
	f.connect(r, pool)
	err = r.fsm.continueAt(from.LogPosition, raft.Configuration{Servers: from.Voters})
	if err == nil {
		config := f.raftConfig(r)
		config.NoSnapshotRestoreOnStart = true // the state machine already holds the state
		err = f.startRaft(r, config)
	}
	return serve(r, err)
}

// serve makes r accept messages. If Raft has failed to start with startErr, serve closes r instead.
func serve(r *Replica, startErr error) (*Replica, error) {
	if startErr != nil {
		r.life.cancel()
		return nil, errors.Join(fmt.Errorf("starting Raft: %w", startErr), r.storage.log.Close(), r.rpc.Close())
	}
	r.rpc.Serve()
	return r, nil
}

// open returns a replica that has only its state machine and its storage.
func (f *replicaFactory) open(id *Identity, dir string) (*Replica, error) {
	life := newLifetime(f.Fail, f.Panicked)
	node := &raftNode{self: id}
	trigger := proposer.NewTrigger()
	raftLogger := newRaftLogger(f.Log)
	machine := newStateMachine(fsmConfig{
		id:             id,
		role:           f.role,
		state:          f.state,
		clock:          f.clock,
		dir:            f.dir,
		life:           life,
		onPanic:        life.handlePanic,
		term:           node.currentTerm,
		onRestored:     f.deliverRestored,
		onReconfigured: trigger.NotifyCommit,
		budget:         f.limits.Budget,
		metrics:        f.Metrics,
		logger:         f.Log,
		maxSnapshotSize: func() int64 {
			if !life.started.Load() {
				return math.MaxInt64 - maxSnapshotOverhead // load the local snapshot even if the budget shrank
			}
			return f.maxSnapshotSize()
		},
	})
	storage, err := openStorage(storageConfig{
		node:      node,
		life:      life,
		fsm:       machine,
		trigger:   trigger,
		budget:    f.limits.Budget,
		otherLogs: f.otherLogs,
		metrics:   f.Metrics,
		logger:    f.Log,
	}, diskConfig{
		dir:                   dir,
		create:                f.role.createsLog(id),
		timer:                 &f.disk,
		raftLogger:            raftLogger,
		nodeBytesForTransfers: f.local.diskBytesForTransfers,
	})
	if err != nil {
		life.cancel()
		return nil, err
	}
	machine.attach(storage)
	return &Replica{
		Identity:   id,
		raftNode:   node,
		number:     f.number,
		origin:     f.origin,
		role:       f.role,
		life:       life,
		fsm:        machine,
		storage:    storage,
		trigger:    trigger,
		writes:     f.writes,
		current:    f.current,
		raftLogger: raftLogger,
		logger:     f.Log,
	}, nil
}

// connect adds the transport, and the components that use Raft, to the result of open.
func (f *replicaFactory) connect(r *Replica, pool *rpc.Pool) {
	node := r.raftNode
	r.pool = pool
	r.Voting = &Voting{node: node, log: r.storage.log, resumed: r.storage.resumed}
	r.Versions = &Versions{node: node, fsm: r.fsm, role: f.role, trigger: r.trigger}
	r.Leadership = &Leadership{node: node, life: r.life, fsm: r.fsm, group: f.number, logger: f.Log}
	r.Configuration = &Configuration{
		node:       node,
		life:       r.life,
		fsm:        r.fsm,
		leadership: r.Leadership,
		versions:   r.Versions,
	}
	r.raftLog = &raftLogStore{
		logStore:            r.storage.log,
		node:                node,
		fsm:                 r.fsm,
		shouldWithholdEntry: r.Versions.shouldWithholdEntry,
	}
	node.rpc = raftrpc.New(f.transportConfig(r))
	r.Proposer = proposer.New(proposer.Config{
		Log:     &leaderLog{node: node, fsm: r.fsm, leadership: r.Leadership, pool: pool},
		Space:   r.storage.space,
		Limits:  f.limits,
		Commits: node.rpc.Commits,
		Role:    f.role,
		State:   f.state.Planner,
		Trigger: r.trigger,
		Clock:   f.clock,
		Metrics: f.Metrics,
		Logger:  f.Log,
	})
	r.watcher = &watcher{
		node:       node,
		life:       r.life,
		fsm:        r.fsm,
		proposer:   r.Proposer,
		leadership: r.Leadership,
		versions:   r.Versions,
		sender:     f.sender,
		contact:    f.contact,
		logger:     f.Log,
	}
}

// transportConfig returns the configuration of r's transport.
func (f *replicaFactory) transportConfig(r *Replica) raftrpc.Config {
	c := raftrpc.Config{
		Pool:    r.pool,
		Group:   f.number,
		Self:    r.ID(),
		Cluster: r.Cluster,
		Admit:   f.Admit,
		// The local configuration may be stale, so a sender that is missing from it gets a second check.
		IsMember: func(sender transport.NodeID, mayQuery bool) bool {
			return r.Servers().Contains(sender) || f.IsMember == nil || f.IsMember(r.life.ctx, sender, mayQuery)
		},
		Intercept: func(message any) (raft.RPCResponse, bool) {
			if response, handled := r.Voting.intercept(message); handled {
				return response, true
			}
			raftrpc.BypassVoterCheck(message, func() []raft.Server { return r.Servers() })
			return r.fsm.intercept(message)
		},
		Term:           r.currentTerm,
		Replicates:     r.isReplicatingTo,
		Log:            r.raftLog,
		MaxRequest:     f.limits.maxEntrySize,
		HasLogSpace:    r.storage.canAppend,
		Suspended:      r.Voting.isSuspended,
		OnVoteRejected: r.Voting.onRejected,
		Changed:        &r.changed,
		OnStart:        r.life.markStarted,
		Metrics:        f.Metrics,
		Fail:           f.Panicked,
	}
	f.role.configureTransport(&c)
	return c
}

// raftConfig returns the Raft configuration. The timeouts must tolerate a busy process: with a 150 ms
// leader lease, four spinning goroutines caused 18 elections in 10 s. Automatic snapshots are disabled,
// because Raft counts entries instead of bytes; see [compactor].
func (f *replicaFactory) raftConfig(r *Replica) *raft.Config {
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
	f.role.configureRaft(c)
	return c
}

// startRaft starts Raft. Raft panics if it cannot read its log or write its term, and startRaft returns such a panic as
// an error.
func (f *replicaFactory) startRaft(r *Replica, config *raft.Config) (err error) {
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
		f.Log.Warn("failed to replace conflicting log entries", "event", "log_replace_failed", "error", err)
	})
	if err != nil {
		return err
	}
	return r.raftNode.start(config, r.fsm, guarded)
}

// deliverRestored is called after a snapshot is installed. The snapshot may include operations of local callers.
// This node never applied those itself, so deliverRestored looks up their results in the restored state.
func (f *replicaFactory) deliverRestored() {
	f.writes.Restored(f.state.Clock(), func(first uint64, count int) ([]command.Result, bool) {
		return f.state.RetainedResults(f.origin, first, count)
	})
}

// writeState writes the group's state to the empty directory dir, as the first snapshot of a replica that starts at the
// position last.
func (f *replicaFactory) writeState(dir string, id *Identity, last protocol.LogPosition, members Servers) (err error) {
	log, err := logstore.OpenDurable(logstore.DurableConfig{
		Path:             datadir.LogPathIn(dir),
		Incarnation:      uint64(id.Incarnation),
		Create:           true,
		Limit:            f.limits.Budget().LogLimit,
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
		Log:      newRaftLogger(f.Log),
	})
	if err != nil {
		return err
	}
	view, err := f.state.View()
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
