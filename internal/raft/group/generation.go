package group

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// The voters of a further group never change. Instead the group goes through generations, see
// internal/placement. Each generation has replicas of its own, and begins with the state and the
// log of the former one.

const (
	// maxCalm is how long a leader that stops waits for its followers.
	maxCalm = 100 * time.Millisecond
	// nudgePause is the time after which a leader repeats to send its log to a node without a vote.
	nudgePause = 100 * time.Millisecond
	// calmPause is the time between two looks at them.
	calmPause = 100 * time.Microsecond
)

// Generation is the beginning of a replica.
type Generation struct {
	protocol.LogPosition      // the end of the log with which it begins
	Empty                bool // it begins there without entries
	Voters               []raft.Server
	Files                string // a new directory for the log and the snapshots; "": they are in memory
}

// further is the part of a group that the home group does without.
type further struct {
	answers *forward.Answers
	stopped *Replica      // of the last generation, whose log is still there
	ended   chan struct{} // is closed when Raft has ended in that replica; nil: it never ran in this process
}

// ErrNoReplica is returned if there is no replica to describe or to go on from.
var ErrNoReplica = errors.New("this node has no complete replica of the group")

// Stop ends the replica for good, and describes its log. The log and the state stay as they are for
// the next generation. A leader first waits until some followers have its whole log, so that they
// can go on with it.
func (g *Group) Stop(followers []raft.ServerID) (placement.Report, error) {
	r := g.takeReplica()
	if r != nil {
		if r.IsLeader() {
			r.cancel() // the proposer ends
			r.calm(followers)
		}
		ended := make(chan struct{})
		g.stopped, g.ended = r, ended
		r.end(func() { close(ended) }, true)
	}
	if r = g.stopped; r == nil {
		return placement.Report{}, ErrNoReplica
	}
	if !g.HasEnded() {
		return placement.Report{}, errRuns // the next call tries again
	}
	if err := r.markStopped(); err != nil {
		return placement.Report{}, err // as above
	}
	return r.report()
}

// errRuns is returned if Raft has not ended in time. It can still change the state.
var errRuns = errors.New("the Raft node did not stop in time")

// Failure returns the reason why the replica cannot go on, nil if it can or if there is none.
func (g *Group) Failure() error {
	for _, r := range []*Replica{g.Replica(), g.stopped} {
		if r != nil && r.Failure() != nil {
			return r.Failure()
		}
	}
	return nil
}

// HasEnded reports whether the log of the last replica cannot change any more.
func (g *Group) HasEnded() bool {
	select {
	case <-g.ended:
		return true
	default:
		return g.ended == nil
	}
}

// calm waits until some followers have the whole log.
func (r *Replica) calm(followers []raft.ServerID) {
	ctx, cancel := context.WithTimeout(context.Background(), maxCalm)
	defer cancel()
	for _, f := range followers {
		for f != r.ServerID() && r.rpc.Progress.Confirmed(f) < r.raft.LastIndex() && r.IsLeader() && ctx.Err() == nil {
			wait.Pause(ctx, calmPause)
		}
	}
}

// report describes the log of a replica that has ended.
func (r *Replica) report() (placement.Report, error) {
	at := r.fsm.applied()
	p := placement.Report{
		Node:       string(r.ServerID()),
		Committed:  at,
		NoSnapshot: !r.HasState(),
	}
	last, err := r.log.LastIndex()
	for index := at.Index + 1; index <= last && err == nil; index++ {
		var entry raft.Log
		err = r.log.GetLog(index, &entry)
		p.Terms = append(p.Terms, entry.Term)
	}
	return p, errors.Join(err, r.Failure())
}

// maxMissing is how many entries a node may lack when the generation with its vote is about to
// begin. The leader waits for them, see calm.
const maxMissing = 8

// Feed sends the state and the log to a node without a vote. It reports whether the node has
// everything apart from the latest entries. It waits for nothing: if another voter has died, the
// change would never be committed.
func (r *Replica) Feed(node raft.Server) (ready bool) {
	if r.followLevel(); !r.IsLevelSettled() {
		return false
	}
	if !slices.ContainsFunc(r.Servers(), func(s raft.Server) bool { return s.ID == node.ID }) {
		r.unanswered.run(func() { _ = r.AddNonvoter(node) }) // if that fails, the next call tries again
		return false
	}
	if r.Confirmed(node.ID)+maxMissing >= r.raft.LastIndex() {
		return true
	}
	// After a failure, Raft would wait for the next entry, or for its timer, which is a minute.
	if last := r.nudged.Load(); last == nil || time.Since(*last) > nudgePause {
		now := time.Now()
		r.nudged.Store(&now)
		r.unanswered.run(r.repeat)
	}
	return false
}

// Unfeed ends Feed.
func (r *Replica) Unfeed(node raft.ServerID) {
	if slices.ContainsFunc(r.Servers(), func(s raft.Server) bool {
		return s.ID == node &&
			s.Suffrage == raft.Nonvoter
	}) {
		r.unanswered.run(func() { _ = r.RemoveServer(node) })
	}
}

// Next begins the replica of the next generation, with the state and the log of the former one.
func (g *Group) Next(id *Identity, hub *rpc.Hub, from Generation) (*Replica, error) {
	if !g.HasEnded() {
		return nil, errRuns
	}
	if !from.Empty {
		if err := g.goOnTo(from.LogPosition); err != nil {
			return nil, err
		}
	}
	if err := g.stopped.removeOlderSnapshot(); err != nil {
		return nil, err
	}
	g.release()
	if from.Files == "" {
		return g.start(id, hub, &from, "")
	}
	err := g.writeGeneration(id, from)
	if isDiskFull(err) && g.local.removeOlderSnapshots() {
		err = g.writeGeneration(id, from)
	}
	if err != nil {
		return nil, err
	}
	g.State.Reset() // the replica reads the state from its files, as after a restart
	return g.Resume(id, hub, from.Files)
}

// goOnTo makes the state that of a place in the log of the last replica.
func (g *Group) goOnTo(at protocol.LogPosition) error {
	r := g.stopped
	if r == nil {
		return ErrNoReplica
	}
	report, err := r.report()
	if err == nil && !report.Has(at) {
		err = fmt.Errorf("%w: its log lacks entry %d of term %d", ErrNoReplica, at.Index, at.Term)
	}
	if err == nil {
		err = r.applyUpTo(at.Index)
	}
	return err
}

// Resume begins a replica that goes on from its files.
func (g *Group) Resume(id *Identity, hub *rpc.Hub, files string) (*Replica, error) {
	r, err := g.start(id, hub, nil, files)
	if err == nil {
		r.MayVote()
	}
	return r, err
}

// writeGeneration writes the state into the files of a generation. They exist only as a whole.
func (g *Group) writeGeneration(id *Identity, from Generation) error {
	unfinished := from.Files + ".tmp"
	err := errors.Join(os.RemoveAll(unfinished), os.MkdirAll(unfinished, 0o700))
	if err == nil {
		err = g.writeState(unfinished, id, from.LogPosition, raft.Configuration{Servers: from.Voters})
	}
	if err == nil {
		err = errors.Join(datadir.Sync(unfinished), os.Rename(unfinished, from.Files),
			datadir.Sync(filepath.Dir(from.Files)))
	}
	if err != nil {
		return fmt.Errorf("writing %s: %w", from.Files, err)
	}
	return nil
}

// stoppedName is the name of an empty file that says that a replica has stopped for good.
const stoppedName = "stopped"

// markStopped makes sure that a replica on disk does not begin again after a restart.
func (r *Replica) markStopped() error {
	if r.path == "" {
		return nil
	}
	return errors.Join(os.MkdirAll(r.path, 0o700), // somebody may have deleted it
		os.WriteFile(filepath.Join(r.path, stoppedName), nil, 0o600), datadir.Sync(r.path))
}

// HasStopped reports whether the replica with these files has stopped for good.
func HasStopped(files string) bool {
	_, err := os.Stat(filepath.Join(files, stoppedName))
	return err == nil
}

// BelongsTo reports whether a replica of an incarnation has written these files.
func BelongsTo(files string, incarnation transport.Incarnation) bool {
	return logstore.BelongsTo(datadir.LogPathIn(files), uint64(incarnation))
}

// LoadStopped reads the state and the log of a replica that has stopped for good, or will not begin
// again.
func (g *Group) LoadStopped(id *Identity, hub *rpc.Hub, files string) error {
	r := g.newReplica(id, hub, files)
	defer r.cancel()
	if err := errors.Join(r.markStopped(), r.openStorage()); err != nil {
		return errors.Join(err, r.rpc.Close())
	}
	r.fsm.log, r.fsm.store = r.log, r.snapshots
	_, state, err := r.snapshots.Open(r.files.Newest().ID)
	if err == nil {
		err = r.fsm.Restore(state)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("%s: %w", files, err), r.log.Close(), r.rpc.Close())
	}
	g.stopped, g.ended = r, nil
	return nil
}

// release closes the log of the replica that has stopped.
func (g *Group) release() {
	if r := g.stopped; r != nil && r.path != "" && g.HasEnded() {
		if err := r.log.Close(); err != nil {
			g.cfg.Log.Warn("closing the log", "event", "close_failed", "error", err)
		}
	}
	g.stopped = nil
}

// Forget drops the state and the log of a generation that has ended.
func (g *Group) Forget() {
	g.release()
	g.Reset()
}

// appliedPart takes the results of operations on a further group. The leader answers other nodes,
// because they may have no replica.
func (g *Group) appliedPart(origin, first uint64, results []command.Result, stamp int64) {
	_, index := g.Seen()
	switch mayAnswer := g.cfg.MayAnswer(); {
	case origin != g.Origin && mayAnswer:
		g.answers.Applied(origin, first, results, stamp, index)
	case origin != g.Origin:
		g.answers.Lost(origin, first)
	case mayAnswer:
		g.Writes.Applied(first, results, stamp)
	default:
		g.Writes.Withheld(first)
	}
}

// HasApplied reports whether the state has the effects of a log entry, also between two
// generations.
func (g *Group) HasApplied(index uint64) bool {
	if r := g.Replica(); r != nil {
		return r.HasApplied(index)
	}
	return g.State.Index() >= max(index, 1) // an empty state without a replica is not whole
}

// Saw records that readers on this node have seen the effects of a log entry on another node.
func (g *Group) Saw(index uint64) { g.show(0, index) }
