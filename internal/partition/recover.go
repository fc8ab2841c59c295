package partition

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/inelpandzic/imdgo/internal/cluster"
	"github.com/inelpandzic/imdgo/internal/datadir"
	"github.com/inelpandzic/imdgo/internal/group"
	"github.com/inelpandzic/imdgo/internal/wire"
)

// After a lost majority, one node can go on without the missing voters, as another cluster. The
// other survivors join it. All of them keep their copies. In the placement table, these copies
// belong to processes of the former cluster, so the home leader replaces their IDs. Until then, no
// node follows the row.

const (
	// maxReturn is how long a partition waits for a survivor with a copy, and shortReturn how long
	// if the copies that have arrived are enough.
	maxReturn   = 30 * time.Second
	shortReturn = time.Second
)

// holder is a process in the table of one cluster.
type holder struct {
	id        string
	cluster   wire.ClusterID
	survivors []string // the members that come along to the next cluster; none: not known
}

// isFormer reports whether the node has left the cluster of h, which may be nil.
func (h *holder) isFormer(m *cluster.Member) bool { return h != nil && h.cluster != m.Home().Cluster() }

// Keep is called before Run ends, if another cluster replaces that of this node.
func (p *Partitions) Keep(m *cluster.Member, survivors []string) {
	h := &holder{p.self(m), m.Home().Cluster(), survivors}
	p.former.Store(h)
	p.keeps.Store(true)
	if err := p.remember(h); err != nil {
		p.cfg.Log.Error("if this node restarts within the next seconds, its partitions begin again without entries",
			"event", "recovery_not_recorded", "error", err)
	}
}

// With a data directory, a file names the former process: the files of its copies belong to the
// former cluster until the next generation begins, and the node can restart before.

func (p *Partitions) formerPath() string { return filepath.Join(p.cfg.Dir, "former") }

func (p *Partitions) remember(h *holder) error {
	if _, err := os.Stat(p.cfg.Dir); errors.Is(err, fs.ErrNotExist) {
		return nil // there are no files
	}
	next := p.formerPath() + ".next"
	text := fmt.Appendln(nil, h.id, h.cluster, strings.Join(h.survivors, " "))
	err := errors.Join(os.WriteFile(next, text, 0o600), datadir.Sync(next))
	if err != nil {
		return err
	}
	return errors.Join(os.Rename(next, p.formerPath()), datadir.Sync(p.cfg.Dir))
}

// readFormer returns the process that the file names, nil if there is no such file.
func (p *Partitions) readFormer() *holder {
	b, err := os.ReadFile(p.formerPath())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var id, text string
	if err == nil {
		_, err = fmt.Sscan(string(b), &id, &text)
	}
	number, numberErr := wire.ParseIncarnation(text) // both are written in the same way
	if err = errors.Join(err, numberErr); err != nil {
		p.cfg.Log.Error("reading which process has written the files of partitions; copies from before the last "+
			"Recover are lost", "event", "recovery_not_recorded", "path", p.formerPath(), "error", err)
		return nil
	}
	return &holder{id, wire.ClusterID(number), strings.Fields(string(b))[2:]}
}

// keep ends this node's replica with its cluster, and keeps the state and the log for the next
// generation. It returns false if there is no whole copy.
func (p *Partition) keep() bool {
	p.lock()
	defer p.unlock()
	newest := p.newest.Load()
	if newest == nil || !p.holds.Load() {
		return false
	}
	if _, err := p.Stop(nil); errors.Is(err, group.ErrNoReplica) {
		return false // any other error comes back when the home leader asks for the report
	}
	p.leaveCluster(newest.Generation)
	return true
}

// inherit hands the rows of a former cluster to the survivors with their copies. It reports whether
// it has changed a row.
func (l *leading) inherit(next *table, k *look) (changed bool) {
	for i := range next.Rows {
		r := &next.Rows[i]
		if !r.isFormer(l.member) {
			continue
		}
		heirs, awaited := make(map[string]string), slices.Clone(r.Voters)
		if h := l.former.Load(); h != nil && len(h.survivors) > 0 {
			awaited = slices.DeleteFunc(awaited, func(v string) bool {
				return !slices.Contains(h.survivors, string(serverOf(v)))
			})
		}
		for node, replicas := range k.nodes {
			if i < len(replicas) {
				awaited = slices.DeleteFunc(awaited, func(v string) bool { return v == replicas[i].Former })
				if replicas[i].Kept {
					heirs[replicas[i].Former] = node
				}
			}
		}
		voters, whole := r.Inherit(heirs)
		if since, ok := l.leaderless[i]; !ok {
			l.leaderless[i] = time.Now()
		} else if d := time.Since(since); len(awaited) == 0 || d > maxReturn || whole && d > shortReturn {
			r.Voters, r.Cluster, r.Kept, changed = voters, l.member.Home().Cluster(), true, true
			delete(l.leaderless, i)
		}
	}
	return changed
}

// isFormer reports whether the row names the processes of a former cluster.
func (r *row) isFormer(m *cluster.Member) bool {
	return r.Cluster != 0 && r.Cluster != m.Home().Cluster()
}

// heritage describes the copy that this node has kept from a former cluster, in memory or on disk.
func (p *Partition) heritage() (former string, kept bool) {
	if h := p.of.former.Load(); h != nil {
		return h.id, p.kept.Load() > 0 || p.newestFiles() > 0
	}
	return "", false
}

// takeKept returns the generation of the copy that this node has kept in memory, 0 if there is
// none. If the next cluster does not go on with the copy, takeKept drops the copy and its files.
func (p *Partition) takeKept(m *cluster.Member, goesOn bool) uint64 {
	if kept := p.kept.Swap(0); goesOn || !p.of.former.Load().isFormer(m) {
		return kept
	}
	p.Forget()
	if newest := p.newestFiles(); newest > 0 && p.formerIdentity(m, newest) != nil {
		p.removeFiles(0)
	}
	return 0
}

// identity returns the identity of this node's replica in one generation. Each generation is a
// cluster of its own, so its replicas refuse the messages of all others.
func (p *Partition) identity(m *cluster.Member, generation uint64) *group.Identity {
	return p.identityIn(m, m.Home().Cluster(), m.Home().Incarnation, generation)
}

func (p *Partition) identityIn(m *cluster.Member, home wire.ClusterID, incarnation wire.Incarnation,
	generation uint64) *group.Identity {
	b := binary.BigEndian.AppendUint64(nil, uint64(home))
	b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint16(b, p.number), generation)
	id := &group.Identity{Name: m.Home().Name, Incarnation: incarnation}
	id.SetCluster(wire.ClusterID(xxhash.Sum64(b) | 1))
	return id
}

// formerIdentity returns the identity with which a former process has written files before the node
// went on as another cluster. It returns nil if these files are not from that process.
func (p *Partition) formerIdentity(m *cluster.Member, generation uint64) *group.Identity {
	h := p.of.former.Load()
	if !h.isFormer(m) {
		return nil
	}
	_, incarnation, err := addressOf(h.id)
	if err != nil || !group.BelongsTo(p.files(generation), incarnation) {
		return nil
	}
	return p.identityIn(m, h.cluster, incarnation, generation)
}
