package release

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// A release is over when none of its processes is checked in, but another release of the same program is. So neither a
// restart nor a job that comes and goes causes a gap.
//
// The registry forgets a process that has gone, and the next release may start only after a restart of the whole
// cluster. So the leader keeps a replicated record of the releases that have run since the last gap that it reported.

const (
	recordName = "\x00releases"
	// maxRecorded is the number of releases beyond which the record forgets those that have stopped.
	maxRecorded = 512
	// recordReserve is the memory that must be free for the record, in bytes.
	recordReserve = 16 << 10
)

// The subjects of routine gaps; see [fsm.RoutineProcess].
const (
	// SubjectPrefix is followed by the name of the release that is over.
	SubjectPrefix = "release "
	ttlSubject    = "a TTL"
)

// A Watcher reports a gap when a release is over, or the TTL of a map has changed.
type Watcher struct {
	node   *node.Node
	record *group.Record

	// currentAt is the last cluster time at which this node saw that no release was over.
	currentAt int64
	// atLastTTLGap holds the origins of the processes that were checked in when this node last reported a TTL.
	atLastTTLGap map[uint64]bool
}

// NewWatcher returns the watcher of a node.
func NewWatcher(n *node.Node) *Watcher { return &Watcher{node: n, record: n.Record(recordName)} }

// Check reports the gaps that are due, if this node leads. Call it about once a second, on every node. After an error,
// the next call or the next leader completes the work, and at worst repeats a gap.
func (w *Watcher) Check(ctx context.Context) error {
	now, isKnown := w.node.Time()
	if !isKnown || !w.node.IsServing() || w.node.Outage() != 0 {
		return nil
	}
	checkedIn := make(map[uint64]bool)
	for _, in := range w.node.Coverage().CheckIns {
		checkedIn[in.Origin] = true
	}
	return errors.Join(w.checkReleases(ctx, now, checkedIn), w.checkTTLs(ctx, checkedIn))
}

func (w *Watcher) checkReleases(ctx context.Context, now int64, checkedIn map[uint64]bool) error {
	registered := Registered(w.node.MetadataState().Registry)
	if _, ok := registered[w.node.Process()]; !ok { // this process may be the one that replaces a release
		return nil
	}
	var running []Release
	for p, r := range registered {
		if checkedIn[p.Origin] && !slices.Contains(running, r) {
			running = append(running, r)
		}
	}
	data, version := w.record.Load()
	recorded, err := decode(data)
	if err != nil {
		return err
	}
	ended, hasEnded := findEnded(recorded, running)
	if !hasEnded {
		w.currentAt = now
	}
	if !w.node.IsLeader() || !w.hasRoom() {
		return nil
	}

	next := union(recorded, running)
	if hasEnded {
		// If all instances were restarted together, the release stopped before this node could see it, up to a minute
		// ago. A longer stop is a gap already.
		start := max(w.currentAt, now-int64(fsm.StalenessBound))
		if err := w.reportGap(ctx, SubjectPrefix+ended.String(), start); err != nil {
			return err
		}
	}
	if hasEnded || len(next) > maxRecorded { // the gap covers every release that has stopped
		next = running
	}
	if slices.Equal(next, recorded) {
		return nil
	}
	data, err = encode(next)
	if err != nil {
		return err
	}
	_, err = w.record.Replace(ctx, version, data)
	return err
}

func encode(releases []Release) ([]byte, error) {
	return binary.Append(nil, binary.BigEndian, releases)
}

func decode(data []byte) ([]Release, error) {
	releases := make([]Release, len(data)/binary.Size(Release{}))
	_, err := binary.Decode(data, binary.BigEndian, releases)
	return releases, err
}

// findEnded returns a recorded release that is over.
func findEnded(recorded, running []Release) (Release, bool) {
	for _, r := range recorded {
		isSameProgram := func(other Release) bool { return other.Program == r.Program }
		if !slices.Contains(running, r) && slices.ContainsFunc(running, isSameProgram) {
			return r, true
		}
	}
	return Release{}, false
}

// union returns recorded, followed by the running releases that it lacks.
func union(recorded, running []Release) []Release {
	all := slices.Clone(recorded)
	for _, r := range running {
		if !slices.Contains(all, r) {
			all = append(all, r)
		}
	}
	return all
}

// hasRoom reports whether the record can grow. If sessions fill the budget, the record would be stored all the same,
// and the state would then be too large for a joining instance.
func (w *Watcher) hasRoom() bool {
	state := w.node.MetadataState()
	return state.Account().Pinned+recordReserve <= state.Budget().Bytes
}

// checkTTLs reports a gap if a TTL has changed since the last one.
//
// A program can change a TTL at each request, and each gap discards the running loads. So after one such gap, the next
// waits until a process starts or stops, as it does in any deployment.
func (w *Watcher) checkTTLs(ctx context.Context, checkedIn map[uint64]bool) error {
	if !w.node.IsLeader() || maps.Equal(checkedIn, w.atLastTTLGap) {
		return nil
	}
	changedAt := w.node.MetadataState().Registry.TTLChangedAt()
	if changedAt <= w.node.Coverage().GapEnd {
		return nil
	}
	now, _ := w.node.Time()
	if err := w.reportGap(ctx, ttlSubject, now); err != nil {
		return err
	}
	w.atLastTTLGap = checkedIn
	return nil
}

func (w *Watcher) reportGap(ctx context.Context, subject string, start int64) error {
	_, err := w.node.Do(ctx, 0, func(dst []byte, timeout uint64) []byte {
		return command.AppendReportLoss(dst, timeout, fsm.RoutineProcess(subject, start), command.InvalidationsDropped)
	})
	return err
}
