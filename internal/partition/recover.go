package partition

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/raft/datadir"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// After a lost majority, one node can go on without the missing voters, as another cluster. The
// other survivors join it. All of them keep their copies. In the placement table, these copies
// belong to processes of the former cluster, so the home leader replaces their IDs. Until then, no
// node follows the row.

// Keep is called before Run ends, if another cluster replaces that of this node.
func (p *Partitions) Keep(m *membership.Member, survivors []string) {
	h := &holder{p.self(m), m.Home().Cluster(), survivors}
	if old := p.former.Load(); old != nil &&
		!slices.ContainsFunc(p.All(), func(q *Partition) bool { return q.holds.Load() }) &&
		slices.ContainsFunc(p.All(), func(q *Partition) bool { return q.kept.Load() > 0 }) {
		h = &holder{id: old.id, cluster: old.cluster} // this cluster has ended before it took the copies over
	}
	p.former.Store(h)
	p.keeps.Store(true)
	if err := p.remember(h); err != nil {
		p.cfg.Log.Error("if this node restarts within the next seconds, its partitions begin again without entries",
			"event", "recovery_persist_failed", "error", err)
	}
}

// With a data directory, a file names the former process: the files of its copies belong to the
// former cluster until the next generation begins, and the node can restart before.

func (p *Partitions) formerPath() string { return filepath.Join(p.cfg.Dir, "previous") }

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
	number, numberErr := transport.ParseIncarnation(text) // both are written in the same way
	if err = errors.Join(err, numberErr); err != nil {
		p.cfg.Log.Error("reading which process has written the files of partitions; copies from before the last "+
			"Recover are lost", "event", "recovery_persist_failed", "path", p.formerPath(), "error", err)
		return nil
	}
	return &holder{id, transport.ClusterID(number), strings.Fields(string(b))[2:]}
}

// keep ends this node's replica with its cluster, and keeps the state and the log for the next
// generation. It returns false if there is no whole copy.
func (p *Partition) keep() bool {
	p.lock()
	defer p.unlock()
	newest := p.newest.Load()
	if newest == nil || !p.holds.Load() {
		return p.kept.Load() > 0
	}
	if _, err := p.Stop(nil); errors.Is(err, group.ErrNoReplica) {
		return false // any other error comes back when the home leader asks for the report
	}
	p.leaveCluster(newest.Epoch)
	return true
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
func (p *Partition) takeKept(m *membership.Member, goesOn bool) uint64 {
	if kept := p.kept.Swap(0); goesOn || !p.of.former.Load().isFormer(m) {
		return kept
	}
	p.Forget()
	if newest := p.newestFiles(); newest > 0 && p.formerIdentity(m, newest) != nil {
		p.removeFiles(0)
	}
	return 0
}
