// Package datadir keeps the identity of a node in its data directory, and locks the
// directory.
//
//	identity    who the node is: its address, its incarnation and its cluster
//	raft.db     the log and the votes, and how far they had got at the last write
//	snapshots/  the states from which the log goes on
//	partitions/ the same files for each partition
//
// A node must not forget a vote, nor an entry that it has confirmed: others count on both. So
// the identity and the rest of the directory belong together:
//
//   - A new incarnation first writes an identity without a cluster. Such an identity says
//     that nothing else in the directory counts. Then the node removes the old files and
//     creates raft.db, and Raft starts. If the process ends before the node joins a cluster,
//     the next process begins another incarnation. Only the files of partitions can outlast
//     that, see Invalidate.
//   - The identity keeps the address with which the incarnation began. If the node comes back at
//     another address, the other nodes still know it by the old one.
//   - The cluster is added before any member of that cluster may send Raft messages to this
//     incarnation. So raft.db holds no vote that does not count. The cluster is added to
//     raft.db first. If the directory is then put together from files of two clusters, New
//     finds it out.
//   - An identity with a cluster but without raft.db, or with the raft.db of another
//     incarnation, is an error. So is a raft.db without an identity.
//   - Replace writes the files of the next incarnation into the directory "next". The new identity
//     says that these files count. Then they take the places of the old ones. If the process ends
//     meanwhile, the next process goes on with that.
//   - Clear ends as a new incarnation begins, and removes the identity last.
//   - The identity has the highest level of all files. An older release sets them aside.
package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/raft/logstore"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// lockTimeout is how long Open waits for another process to release the directory. A process
// takes up to a second to close.
const lockTimeout = 2 * time.Second

// NoPort begins the address of a node without a port, which no other node can dial.
const NoPort = "local:"

// ErrDamaged is returned when a data directory does not say who the node is.
var ErrDamaged = errors.New("damaged")

// Dir is an open data directory. It is safe for concurrent use.
type Dir struct {
	path        string
	name        string                // the address that other nodes dial
	born        string                // the address that the incarnation began with
	clusterName string                // empty: the default
	replaced    []transport.ClusterID // the clusters that the node's cluster has replaced
	rivals      []transport.ClusterID // the clusters that have replaced the node's cluster, although it has gone on
	release     string                // of this program
	lock        *os.File

	mu          sync.Mutex // guards all below, and is held while they are written
	incarnation transport.Incarnation
	cluster     transport.ClusterID // 0: the next call of Identity begins a new incarnation
	used        []usedFile          // what Check expects, the directory first

	keepPartitions bool // see Invalidate
	levels
}

// Path returns the path of the directory.
func (d *Dir) Path() string { return d.path }

// LogPath returns the path of the file with the log and the votes.
func (d *Dir) LogPath() string { return LogPathIn(d.path) }

// LogPathIn returns the path of the same file in a directory.
func LogPathIn(dir string) string { return filepath.Join(dir, "raft.db") }

// PartitionsPath returns the path of the directory with the files of partitions. They belong to the
// incarnation.
func (d *Dir) PartitionsPath() string { return filepath.Join(d.path, "partitions") }

func (d *Dir) identityPath() string  { return filepath.Join(d.path, "identity") }
func (d *Dir) snapshotsPath() string { return filepath.Join(d.path, "snapshots") }

// Open opens the data directory of the node with this address in the cluster with this name, and
// locks it. If the directory does not exist, Open creates it. release is that of this program.
func Open(path, name, clusterName, release string) (*Dir, error) {
	path, err := filepath.Abs(path) // the process may change its working directory
	if err != nil {
		return nil, fmt.Errorf("finding the data directory: %w", err)
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, fmt.Errorf("creating the data directory: %w", err)
	}
	lock, err := lockDirectory(path, lockTimeout)
	if err != nil {
		return nil, err
	}
	d := &Dir{path: path, name: name, release: release, lock: lock}
	d.level.Store(protocol.First)
	if clusterName != transport.DefaultClusterName {
		d.clusterName = clusterName
	}
	if err := d.read(); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// Close releases the directory for other processes.
func (d *Dir) Close() error { return d.lock.Close() }

func (d *Dir) read() error {
	if err := d.sortReleases(); err != nil {
		return fmt.Errorf("separating the files of two releases: %w", err)
	}
	if d.Later() != nil {
		return nil
	}
	id, err := readIdentity(d.identityPath())
	if errors.Is(err, fs.ErrNotExist) {
		return d.expectEmpty()
	}
	if err != nil {
		return err
	}
	if strings.HasPrefix(id.Name, NoPort) != strings.HasPrefix(d.name, NoPort) {
		return fmt.Errorf("data directory %s belongs to the node %s, and this node is %s", d.path, id.Name, d.name)
	}
	d.born, d.keepPartitions, d.raisedBy = id.Name, id.Keeps, id.Release
	d.level.Store(uint32(id.Level))
	if d.incarnation, d.cluster, err = id.parse(); err != nil {
		return err
	}
	var rivalsErr error
	d.replaced, err = parseClusters(id.Replaced)
	d.rivals, rivalsErr = parseClusters(id.Rivals)
	if err = errors.Join(err, rivalsErr); err != nil {
		return fmt.Errorf("%s: %w: %w", d.identityPath(), ErrDamaged, err)
	}
	if d.cluster != 0 && id.ClusterName != "" && id.ClusterName != d.clusterName {
		return fmt.Errorf("data directory %s belongs to the cluster %q, and this node to %q: set "+
			"WithClusterName(%q), or remove the directory",
			d.path, id.ClusterName, cmp.Or(d.clusterName, transport.DefaultClusterName), id.ClusterName)
	}
	if id.Moving {
		return d.finishReplace()
	}
	if d.cluster == 0 || id.ClusterName == d.clusterName {
		return nil
	}
	return d.write(d.cluster) // the user has given a name to the cluster
}

// write replaces the identity on disk.
func (d *Dir) write(cluster transport.ClusterID) error { return d.store(d.describe(cluster, false)) }

func (d *Dir) describe(cluster transport.ClusterID, moving bool) identity {
	id := newIdentity(d.born, d.incarnation, cluster)
	id.ClusterName, id.Moving, id.Keeps = d.clusterName, moving, d.keepPartitions && cluster == 0
	id.Replaced, id.Rivals = formatClusters(d.replaced), formatClusters(d.rivals)
	id.Level, id.Release = uint8(d.level.Load()), d.raisedBy
	return id
}

func (d *Dir) store(id identity) error {
	if err := id.write(d.identityPath()); err != nil {
		return fmt.Errorf("writing to the data directory: %w", err)
	}
	return nil
}

func (d *Dir) expectEmpty() error {
	for _, path := range []string{d.LogPath(), d.snapshotsPath()} {
		if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%w: %s exists, but %s, which names its owner, does not", ErrDamaged, path,
				d.identityPath())
		}
	}
	return nil
}

// Identity returns the incarnation that the directory belongs to, its cluster, and the address that
// the node had when the incarnation began. If that incarnation never joined a cluster, or has
// ended, Identity begins a new one with an empty directory. Its cluster is 0.
func (d *Dir) Identity() (incarnation transport.Incarnation, cluster transport.ClusterID, name string, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.cluster == 0 {
		if err := d.begin(); err != nil {
			return 0, 0, "", err
		}
	}
	return d.incarnation, d.cluster, d.born, nil
}

// Invalidate ends the incarnation in the directory. The next call of Identity begins another, which
// inherits the files of the partitions if keepPartitions is set. That also holds for the next
// process, if this one ends before it has joined a cluster.
func (d *Dir) Invalidate(keepPartitions bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cluster, d.keepPartitions = 0, keepPartitions
}

func (d *Dir) begin() error {
	d.incarnation, d.cluster, d.born = transport.NewIncarnation(), 0, d.name
	d.used, d.replaced, d.rivals = nil, nil, nil
	if !d.keepPartitions {
		d.raisedBy = ""
		d.level.Store(protocol.First)
	}
	if err := d.write(0); err != nil {
		return err
	}
	err := errors.Join(logstore.Remove(d.LogPath()), os.RemoveAll(d.snapshotsPath()), os.RemoveAll(d.nextPath()))
	if !d.keepPartitions {
		err = errors.Join(err, os.RemoveAll(d.PartitionsPath()))
	}
	if err = errors.Join(err, Sync(d.path)); err != nil {
		return fmt.Errorf("emptying the data directory: %w", err)
	}
	return nil
}

// Join adds the cluster of an incarnation. When Join returns, the cluster is on disk.
func (d *Dir) Join(incarnation transport.Incarnation, cluster transport.ClusterID) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if incarnation != d.incarnation {
		return fmt.Errorf("data directory %s: incarnation %s has ended", d.path, incarnation)
	}
	if err := d.write(cluster); err != nil {
		return err
	}
	d.cluster = cluster
	return nil
}

// Clear removes everything from the directory. The incarnation must have ended.
func (d *Dir) Clear() error {
	if err := d.DropLater(); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.keepPartitions = false
	if err := d.begin(); err != nil {
		return err
	}
	if err := os.Remove(d.identityPath()); err != nil {
		return fmt.Errorf("emptying the data directory: %w", err)
	}
	return Sync(d.path)
}
