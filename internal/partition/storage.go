package partition

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// storage keeps the files of the partitions. Each replica has its own subdirectory, named after the partition and the
// epoch. A new epoch persists its state there before it starts, and then removes the directories of previous epochs.
type storage struct {
	dir string // empty if the node has no data directory, and so keeps no files
	log hclog.Logger
}

// isDurable reports whether the replicas survive a restart.
func (s storage) isDurable() bool { return s.dir != "" }

// maxLogOnDisk is the upper bound for the size at which a log on disk is compacted.
const maxLogOnDisk = 64 << 20

// logLimit returns the size at which a replica's log is compacted. inMemory is its share of the node's log budget,
// and state is the size that the replica's state may reach.
func (s storage) logLimit(inMemory, state int64) int64 {
	if !s.isDurable() {
		return inMemory
	}
	return min(maxLogOnDisk, state) // a snapshot rewrites the whole state, so the log may grow as large
}

// epochDir returns the directory for the files of a partition's epoch, or "" if it has none.
func (s storage) epochDir(partition int, epoch uint64) string {
	if !s.isDurable() {
		return ""
	}
	return filepath.Join(s.dir, dirPrefix(partition)+strconv.FormatUint(epoch, 10))
}

// dirPrefix returns the prefix of the names of a partition's directories.
func dirPrefix(partition int) string { return fmt.Sprintf("%02d-", partition) }

// list returns the names of the partition's directories, without their prefix. Each is an epoch, followed by ".tmp" if
// the directory is incomplete.
func (s storage) list(partition int) ([]string, error) {
	if !s.isDurable() {
		return nil, nil
	}
	entries, err := os.ReadDir(s.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var names []string
	for _, e := range entries {
		if name, ok := strings.CutPrefix(e.Name(), dirPrefix(partition)); ok {
			names = append(names, name)
		}
	}
	return names, err
}

// newestEpoch returns the partition's newest epoch with a directory, or 0.
func (s storage) newestEpoch(partition int) (newest uint64) {
	names, _ := s.list(partition) // a directory that cannot be read holds no usable epoch
	for _, name := range names {
		epoch, err := strconv.ParseUint(name, 10, 64)
		if err == nil && name == strconv.FormatUint(epoch, 10) {
			newest = max(newest, epoch)
		}
	}
	return newest
}

// removeEpochs removes the directories of all epochs of the partition except keep.
func (s storage) removeEpochs(partition int, keep uint64) error {
	names, err := s.list(partition)
	for _, name := range names {
		path := filepath.Join(s.dir, dirPrefix(partition)+name)
		if path != s.epochDir(partition, keep) {
			err = errors.Join(err, os.RemoveAll(path))
		}
	}
	return err
}

func (s storage) previousPath() string { return filepath.Join(s.dir, "previous") }

// savePrevious records this process's identity in the cluster that a recovery replaces. The replicas' files belong
// to that cluster until the next epoch starts, so the identity is needed to read them if the node restarts before
// then.
func (s storage) savePrevious(h *processRef) error {
	if !s.isDurable() {
		return nil
	}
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

// loadPrevious returns what savePrevious recorded before a restart, or nil.
func (s storage) loadPrevious() *processRef {
	if !s.isDurable() {
		return nil
	}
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
