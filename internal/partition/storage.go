package partition

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// storage holds the behavior of the partitions that depends on whether the node has a data directory.
type storage interface {
	// isDurable reports whether the replicas survive a restart.
	isDurable() bool
	// process returns the number that identifies this process in the placement table.
	process(m *membership.Member) transport.Incarnation
	// logLimit returns the size at which a replica's log is compacted. inMemory is its share of the node's log budget,
	// and state is the size that the replica's state may reach.
	logLimit(inMemory, state int64) int64

	// epochDir returns the directory for the files of a partition's epoch, or "" if it has none.
	epochDir(partition int, epoch uint64) string
	// newestEpoch returns the partition's newest epoch with a directory, or 0.
	newestEpoch(partition int) uint64
	// removeEpochs removes the directories of all epochs of the partition except keep.
	removeEpochs(partition int, keep uint64) error

	// savePrevious records this process's identity in the cluster that a recovery replaces. The replicas' files belong
	// to that cluster until the next epoch starts, so the identity is needed to read them if the node restarts before
	// then.
	savePrevious(*processRef) error
	// loadPrevious returns what savePrevious recorded before a restart, or nil.
	loadPrevious() *processRef
}

// newStorage returns the storage that cfg selects.
func newStorage(cfg *Config) storage {
	if cfg.Dir == "" {
		return memoryStorage{origin: cfg.Metadata.Origin}
	}
	return diskStorage{dir: cfg.Dir, log: cfg.Log}
}

// memoryStorage keeps no files. The replicas are lost when the process exits.
type memoryStorage struct{ origin uint64 }

func (memoryStorage) isDurable() bool                  { return false }
func (memoryStorage) logLimit(inMemory, _ int64) int64 { return inMemory }
func (memoryStorage) epochDir(int, uint64) string      { return "" }
func (memoryStorage) newestEpoch(int) uint64           { return 0 }
func (memoryStorage) removeEpochs(int, uint64) error   { return nil }
func (memoryStorage) savePrevious(*processRef) error   { return nil }
func (memoryStorage) loadPrevious() *processRef        { return nil }

// process returns a number that no other process has.
func (s memoryStorage) process(*membership.Member) transport.Incarnation {
	return transport.Incarnation(s.origin)
}

// diskStorage gives each replica its own subdirectory, named after the partition and the epoch. A new epoch persists
// its state there before it starts, and then removes the directories of previous epochs.
type diskStorage struct {
	dir string
	log hclog.Logger
}

func (diskStorage) isDurable() bool { return true }

// process returns the node's incarnation, which is stored in the data directory. A restarted process takes over the
// replicas, and so needs the same number.
func (diskStorage) process(m *membership.Member) transport.Incarnation {
	return m.Metadata().Incarnation
}

// maxLogOnDisk is the upper bound for the size at which a log on disk is compacted.
const maxLogOnDisk = 64 << 20

// logLimit lets the log grow as large as the state, because a snapshot rewrites the whole state.
func (diskStorage) logLimit(_, state int64) int64 { return min(maxLogOnDisk, state) }

func (s diskStorage) epochDir(partition int, epoch uint64) string {
	return filepath.Join(s.dir, fmt.Sprintf("%02d-%d", partition, epoch))
}

func (s diskStorage) newestEpoch(partition int) (newest uint64) {
	entries, _ := os.ReadDir(s.dir) // a missing directory holds no epochs
	for _, e := range entries {
		var number, epoch uint64
		_, err := fmt.Sscanf(e.Name(), "%02d-%d", &number, &epoch)
		if err == nil && filepath.Join(s.dir, e.Name()) == s.epochDir(partition, epoch) {
			newest = max(newest, epoch)
		}
	}
	return newest
}

func (s diskStorage) removeEpochs(partition int, keep uint64) error {
	paths, err := filepath.Glob(filepath.Join(s.dir, fmt.Sprintf("%02d-*", partition)))
	for _, path := range paths {
		if path != s.epochDir(partition, keep) {
			err = errors.Join(err, os.RemoveAll(path))
		}
	}
	return err
}

func (s diskStorage) previousPath() string { return filepath.Join(s.dir, "previous") }

func (s diskStorage) savePrevious(h *processRef) error {
	if _, err := os.Stat(s.dir); errors.Is(err, fs.ErrNotExist) {
		return nil // there are no files
	}
	next := s.previousPath() + ".next"
	text := fmt.Appendln(nil, h.id, h.cluster, strings.Join(transport.NodeIDStrings(h.survivors), " "))
	err := errors.Join(os.WriteFile(next, text, 0o600), datadir.Sync(next))
	if err != nil {
		return err
	}
	return errors.Join(os.Rename(next, s.previousPath()), datadir.Sync(s.dir))
}

func (s diskStorage) loadPrevious() *processRef {
	b, err := os.ReadFile(s.previousPath())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var id, text string
	if err == nil {
		_, err = fmt.Sscan(string(b), &id, &text)
	}
	number, numberErr := transport.ParseIncarnation(text) // cluster IDs use the same format
	err = errors.Join(err, numberErr)
	if err != nil {
		s.log.Error("failed to read previous cluster ID; partition replicas from before the last Recover are lost",
			"event", "recovery_persist_failed", "path", s.previousPath(), "error", err)
		return nil
	}
	h := &processRef{id: processID(id), cluster: transport.ClusterID(number)}
	for _, survivor := range strings.Fields(string(b))[2:] {
		h.survivors = append(h.survivors, transport.NodeID(survivor))
	}
	return h
}
