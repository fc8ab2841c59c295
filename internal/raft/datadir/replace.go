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

func (d *Dir) nextPath() string { return filepath.Join(d.path, "next") }

// Replaced returns the clusters that the node's cluster has replaced.
func (d *Dir) Replaced() []transport.ClusterID {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.replaced)
}

// Rivals returns the clusters that have replaced the node's cluster, although it has gone on.
func (d *Dir) Rivals() []transport.ClusterID {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.rivals)
}

// SetRivals records these clusters.
func (d *Dir) SetRivals(rivals []transport.ClusterID) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.rivals = rivals
	return d.write(d.cluster)
}

// ErrUnfinished is returned if the next process will finish a replacement. This process must not
// use the directory any more.
var ErrUnfinished = errors.New("the files in the data directory are being replaced: restart the node")

// Replace replaces the files of the incarnation in the directory, which must have ended, by those
// of the first incarnation of another cluster. write must write the new files into the directory
// that it is given, and sync them. replaced are the clusters that the new one replaces. After any
// error but ErrUnfinished, the old files still count.
func (d *Dir) Replace(incarnation transport.Incarnation, cluster transport.ClusterID, replaced []transport.ClusterID,
	write func(dir string) error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	next := d.nextPath()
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
	d.incarnation, d.cluster, d.replaced, d.rivals, d.born, d.used = incarnation, cluster, replaced, nil, d.name, nil
	if err = d.store(d.describe(cluster, true)); err == nil {
		err = d.finishReplace()
	}
	if err != nil { // perhaps the new identity is on disk
		return fmt.Errorf("%w: %w", ErrUnfinished, err)
	}
	return nil
}

// finishReplace moves the files of the directory "next" to the places of the old ones.
func (d *Dir) finishReplace() error {
	next := d.nextPath()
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
		return fmt.Errorf("replacing the files of %s: %w", d.path, err)
	}
	return d.write(d.cluster)
}
