package snapshot

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
)

// tmpSuffix is the suffix of a snapshot directory that Raft has not finished writing.
const tmpSuffix = ".tmp"

// LogRange describes a node's Raft log. First and Last are its first and last index, or 0 if it is
// empty. Snapshot is the index of the last completed snapshot.
type LogRange struct{ First, Last, Snapshot uint64 }

// Load builds the state from the newest usable snapshot, and returns its metadata. Raft opens that snapshot
// next. A snapshot is usable if it is readable and, in case a newer one was taken, the log holds all entries
// between the two.
//
// If there is no snapshot and the log has not been compacted, Load returns zero metadata. If a
// snapshot is needed but none is usable, the error wraps [ErrCorrupt].
func (f *FileStore) Load(log LogRange) (raft.SnapshotMeta, error) {
	// Derive the highest snapshot index from the directory names, because Raft does not list a snapshot
	// with unreadable metadata.
	newestIndex := log.Snapshot
	errs := f.remove(func(name string) bool {
		if strings.HasSuffix(name, tmpSuffix) {
			return true // incomplete: the node stopped while writing this snapshot
		}
		newestIndex = max(newestIndex, indexOf(name))
		return false
	})
	metas, err := f.List()
	if err != nil {
		return raft.SnapshotMeta{}, fmt.Errorf("%s: %w", f.dir, err)
	}
	for _, meta := range metas {
		logCoversGap := log.First != 0 && log.First <= meta.Index+1 && log.Last >= newestIndex
		if meta.Index < newestIndex && !logCoversGap {
			errs = errors.Join(errs, fmt.Errorf("snapshot %s is too old for log entries %d to %d", meta.ID,
				log.First, log.Last))
			continue
		}
		if err := f.load(meta); errors.Is(err, protocol.ErrNewer) {
			return raft.SnapshotMeta{}, err
		} else if err != nil {
			errs = errors.Join(errs, err)
			continue
		}
		f.loadErr = errs
		// Remove the newer, unreadable snapshots, which Raft would try to send to followers. Nothing is lost,
		// because the log still holds the entries that they cover.
		return f.Newest(), f.remove(func(name string) bool {
			index := indexOf(name)
			return index > meta.Index || (index == meta.Index && name > meta.ID) || f.hasMismatchedID(name)
		})
	}
	if len(metas) > 0 || newestIndex > log.Last || log.First > 1 {
		return raft.SnapshotMeta{}, fmt.Errorf("%w: %w", ErrCorrupt, errors.Join(errs,
			fmt.Errorf("%s: no usable snapshot for log entries %d to %d", f.dir, log.First, log.Last)))
	}
	return raft.SnapshotMeta{}, nil
}

// LoadErrors returns the errors that [FileStore.Load] recovered from, such as the reason it fell back
// to an older snapshot. It returns nil if there were none.
func (f *FileStore) LoadErrors() error { return f.loadErr }

// load builds the state from a stored snapshot, as if it had been received from the leader.
func (f *FileStore) load(listed *raft.SnapshotMeta) error {
	path := filepath.Join(f.dir, listed.ID)
	if !strings.HasPrefix(listed.ID, fmt.Sprintf("%d-%d-", listed.Term, listed.Index)) {
		return fmt.Errorf("%s: term %d and index %d do not match snapshot ID", filepath.Join(path, "meta.json"),
			listed.Term, listed.Index)
	}
	meta, rc, err := f.open(listed.ID)
	if err != nil {
		return err
	}
	defer rc.Close() // read-only
	s := &sink{SnapshotSink: &raft.DiscardSnapshotSink{}, store: &f.receiver, meta: *meta}
	s.meta.Size = 0
	n, err := io.Copy(s, rc)
	if err == nil && n != meta.Size {
		err = fmt.Errorf("read %d bytes, but meta.json specifies %d", n, meta.Size)
	}
	if err != nil {
		err = errors.Join(err, s.Cancel())
	} else {
		err = s.Close()
	}
	if err != nil {
		return fmt.Errorf("%s: %w", filepath.Join(path, "state.bin"), err)
	}
	return nil
}

// indexOf returns the index in a snapshot name of the form term-index-time, or 0 for any other name.
func indexOf(name string) uint64 {
	parts := strings.Split(name, "-")
	if len(parts) != 3 {
		return 0
	}
	index, err := strconv.ParseUint(parts[1], 10, 64)
	if err != nil {
		return 0
	}
	return index
}

// remove removes the snapshot directories for whose names match returns true.
func (f *FileStore) remove(match func(name string) bool) error {
	entries, err := os.ReadDir(f.dir)
	for _, e := range entries {
		if match(e.Name()) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(f.dir, e.Name())))
		}
	}
	return err
}

// hasMismatchedID reports whether the ID in a snapshot's metadata differs from its directory name. Such a
// snapshot must be removed before Raft prunes it: raft 1.7.1 to 1.8.0 would delete the directory that the
// ID names, or all snapshots if the ID is empty. Snapshots with unreadable metadata are harmless, because
// Raft ignores them.
func (f *FileStore) hasMismatchedID(name string) bool {
	file, err := os.Open(filepath.Join(f.dir, name, "meta.json"))
	if err != nil {
		return false
	}
	defer file.Close() // read-only
	var meta struct{ ID string }
	if err := json.NewDecoder(file).Decode(&meta); err != nil || meta.ID == name {
		return false
	}
	f.cfg.Log.Warn("removing corrupt snapshot", "event", "snapshot_corrupted", "path", filepath.Dir(file.Name()),
		"id", meta.ID)
	return true
}
