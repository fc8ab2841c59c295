package stored

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
)

// The fates of a map's entries. The writer repeats them in two stages: snapshots hold the first, and logs the second.
const (
	plain = iota
	withTTL
	overwritten
	changedLater // the second stage overwrites the entry of the first
	deletedLater // the second stage deletes the entry of the first
	deleted
	deletedByTag
	expiring // while no instance runs
	entriesPerStage
)

// manifestFile is the name of the manifest, which the writer adds to the data directory.
const manifestFile = "manifest.json"

// A manifest lists the entries of each map, by number, as the writer last read them.
type manifest map[string][]record

// A record describes an entry. Its Version is 0 if the entry was removed.
type record struct {
	Value int
	stamp
}

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// start starts an instance on dir. Its small budget keeps the logs short.
func start(t *testing.T, dir string) *imdgo.Cache {
	c, err := imdgo.New(imdgo.WithDataDir(dir), imdgo.WithMemoryBytes(4<<20))
	ok(t, err)
	t.Cleanup(func() { ok(t, c.Close()) })
	ok(t, c.WaitReady(t.Context()))
	return c
}

// writeDirectory fills a data directory, and returns it as a zip file. It must run in a synctest bubble, so that the
// expiry times do not depend on the date.
func writeDirectory(t *testing.T) []byte {
	dir := t.TempDir()
	c := start(t, dir)
	w := writer{t: t, cache: c, maps: openMaps(t, c), values: make(map[entryID]int)}
	w.writeStage(0)
	loadTemplate(t, c)
	forceSnapshots(t, c, dir)
	before := snapshots(t, dir)
	w.writeStage(entriesPerStage)
	for _, m := range w.maps {
		w.set(m, changedLater, 100, 0)
		w.remove(m, deletedLater)
	}
	listed, err := json.Marshal(w.manifest())
	ok(t, err)
	ok(t, c.Close())
	if !slices.Equal(snapshots(t, dir), before) {
		t.Fatal("a snapshot includes the second stage, which is meant for the logs")
	}
	ok(t, os.WriteFile(filepath.Join(dir, manifestFile), listed, 0o600))

	var zipped bytes.Buffer
	archive := zip.NewWriter(&zipped)
	ok(t, archive.AddFS(os.DirFS(dir)))
	ok(t, archive.Close())
	return zipped.Bytes()
}

type entryID struct {
	m *fixture
	i int
}

// A writer changes the maps, and keeps track of what they should hold.
type writer struct {
	t      *testing.T
	cache  *imdgo.Cache
	maps   []*fixture
	values map[entryID]int
}

func (w *writer) set(m *fixture, i, n int, ttl time.Duration) {
	if !m.hasTTLs {
		ttl = 0
	}
	ok(w.t, m.set(i, n, ttl))
	w.values[entryID{m, i}] = n
}

func (w *writer) remove(m *fixture, i int) {
	ok(w.t, m.remove(i))
	delete(w.values, entryID{m, i})
}

// writeStage writes an entry for each fate to each map. Their numbers start at first.
func (w *writer) writeStage(first int) {
	ttls := map[int]time.Duration{withTTL: 30 * day, expiring: downtime / 2}
	for _, m := range w.maps {
		for fate := range entriesPerStage {
			w.set(m, first+fate, first+fate, ttls[fate])
		}
		w.set(m, first+overwritten, first+overwritten+50, 0)
		w.remove(m, first+deleted)
		if m.hasTags {
			delete(w.values, entryID{m, first + deletedByTag})
		}
	}
	ok(w.t, w.cache.DeleteTags(w.t.Context(), tag(first+deletedByTag)))
}

// manifest reads all entries, and fails the test unless they are what the writer has written.
func (w *writer) manifest() manifest {
	listed := make(manifest)
	for _, m := range w.maps {
		for i := range 2 * entriesPerStage {
			n, exists := w.values[entryID{m, i}]
			stamp, err := m.get(i, n)
			if (exists && err != nil) || (!exists && !errors.Is(err, imdgo.ErrNotFound)) {
				w.t.Fatalf("map %q, entry %d: exists = %t, but reading it returned %v", m.name, i, exists, err)
			}
			listed[m.name] = append(listed[m.name], record{n, stamp})
		}
	}
	return listed
}

// forceSnapshots overwrites keys until each Raft group has compacted its log. It leaves each log right after a
// compaction, so that the next one is far away.
func forceSnapshots(t *testing.T, c *imdgo.Cache, dir string) {
	const groups = 9 // the metadata group and the partitions
	hasCompacted := make(map[string]bool)
	fill := func(m anyMap[string, []byte], key string) {
		before := snapshots(t, dir)
		isOld := func(path string) bool { return slices.Contains(before, path) }
		for range 10_000 {
			ok(t, m.Set(t.Context(), key, make([]byte, 8<<10)))
			time.Sleep(time.Millisecond) // a compaction runs in the background
			added := slices.DeleteFunc(snapshots(t, dir), isOld)
			if len(added) > 0 {
				hasCompacted[filepath.Dir(added[0])] = true
				ok(t, m.Delete(t.Context(), key))
				return
			}
		}
		t.Fatal("no log was compacted")
	}
	fill(replicated(t, c, "filler", text, binary), "key")
	filler := partitioned(t, c, "partitioned filler", text, binary)
	for i := 0; len(hasCompacted) < groups; i++ {
		fill(filler, text(i))
	}
}

// snapshots returns the paths of the snapshots of all Raft groups.
func snapshots(t *testing.T, dir string) []string {
	ofMetadata, err := filepath.Glob(filepath.Join(dir, "snapshots", "*"))
	ok(t, err)
	ofPartitions, err := filepath.Glob(filepath.Join(dir, "partitions", "*", "snapshots", "*"))
	ok(t, err)
	return append(ofMetadata, ofPartitions...)
}
