package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// stagingPath returns the subdirectory in which Replace prepares the new files.
func (d *Dir) stagingPath() string { return filepath.Join(d.path, "next") }

// Replaced returns the predecessors of the node's cluster: the clusters that it replaced when it was
// recovered after a loss of quorum.
func (d *Dir) Replaced() []transport.ClusterID {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.replaced)
}

// SplitBrain returns the clusters that were created to replace the node's cluster while it was in fact still
// running.
func (d *Dir) SplitBrain() []transport.ClusterID {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.splitBrain)
}

// SetSplitBrain durably records the clusters that [Dir.SplitBrain] returns.
func (d *Dir) SetSplitBrain(clusters []transport.ClusterID) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.splitBrain = clusters
	return d.writeIdentity(d.cluster)
}

// ErrUnfinished indicates that [Dir.Replace] failed partway, and that the next process will complete it.
// This process must stop using the directory.
var ErrUnfinished = errors.New("replacement of data directory files is incomplete: restart the instance")

// Replace atomically replaces the files of the current incarnation, which must no longer be running, with
// those of a new incarnation in a new cluster. replaced lists that cluster's predecessors. write must
// create and sync the new files in dir. After any error other than ErrUnfinished, the old files remain
// valid.
func (d *Dir) Replace(incarnation transport.Incarnation, cluster transport.ClusterID, replaced []transport.ClusterID,
	write func(dir string) error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	next := d.stagingPath()
	err := os.RemoveAll(next)
	if err == nil {
		err = os.Mkdir(next, 0o700)
	}
	if err == nil {
		err = errors.Join(write(next), Sync(next))
	}
	if err != nil {
		return errors.Join(fmt.Errorf("writing to %s: %w", next, err), os.RemoveAll(next))
	}
	d.incarnation = incarnation
	d.cluster = cluster
	d.replaced = replaced
	d.splitBrain = nil
	d.watched = nil
	err = d.storeIdentity(d.buildIdentity(cluster, true))
	if err == nil {
		err = d.finishReplace()
	}
	if err != nil { // the new identity may already be on disk
		return fmt.Errorf("%w: %w", ErrUnfinished, err)
	}
	return nil
}

// finishReplace moves the files in the staging directory into place, and clears identity.Moving.
func (d *Dir) finishReplace() error {
	next := d.stagingPath()
	files, err := os.ReadDir(next)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("reading %s: %w", next, err)
	}
	for _, f := range files {
		to := filepath.Join(d.path, f.Name())
		if err := os.RemoveAll(to); err != nil {
			return fmt.Errorf("replacing %s: %w", to, err)
		}
		if err := os.Rename(filepath.Join(next, f.Name()), to); err != nil {
			return fmt.Errorf("replacing %s: %w", to, err)
		}
	}
	if err := errors.Join(Sync(d.path), os.RemoveAll(next)); err != nil {
		return fmt.Errorf("replacing files of %s: %w", d.path, err)
	}
	return d.writeIdentity(d.cluster)
}
