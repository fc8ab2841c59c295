package stored

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/monitor"
)

var save = flag.String("save", "", "a new `file` to which TestOwnDirectory saves its directory")

// downtime is the time from the start of the writer to that of the reader. Every synctest bubble starts at one time.
const downtime = time.Hour

const advice = "stored entries must stay readable, so undo the change of format; see docs/design/protocol-versions.md"

func TestGoldenDirectories(t *testing.T) {
	files, err := filepath.Glob("testdata/v*/directory.zip")
	if err != nil || len(files) == 0 {
		t.Fatalf("found no golden directory, error %v", err)
	}
	for _, file := range files {
		t.Run(filepath.Base(filepath.Dir(file)), func(t *testing.T) {
			zipped, err := os.ReadFile(file)
			ok(t, err)
			checkDirectory(t, zipped)
			if t.Failed() {
				t.Log(advice)
			}
		})
	}
}

// This release reads what it has written. That keeps the writer working until a release needs it.
func TestOwnDirectory(t *testing.T) {
	var zipped []byte
	synctest.Test(t, func(t *testing.T) { zipped = writeDirectory(t) })
	checkDirectory(t, zipped)
	if *save == "" || t.Failed() {
		return
	}
	ok(t, os.MkdirAll(filepath.Dir(*save), 0o755))
	file, err := os.OpenFile(*save, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	ok(t, err)
	_, err = file.Write(zipped)
	ok(t, errors.Join(err, file.Close()))
}

func checkDirectory(t *testing.T, zipped []byte) {
	check := func(name string, after time.Duration, f func(*reader)) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				time.Sleep(after)
				f(newReader(t, zipped))
			})
		})
	}
	check("after an hour", downtime, func(r *reader) {
		r.checkEntries()
		r.checkInvalidationMap()
		r.checkTags()
		r.checkWrites()
	})
	check("after a year", 365*day, (*reader).checkEntries)
}

// A reader compares a running copy of a directory with its manifest.
type reader struct {
	t      *testing.T
	cache  *imdgo.Cache
	maps   []*fixture // only those in the manifest, because later releases add others
	listed manifest
}

func newReader(t *testing.T, zipped []byte) *reader {
	files, err := zip.NewReader(bytes.NewReader(zipped), int64(len(zipped)))
	ok(t, err)
	dir := t.TempDir()
	ok(t, os.CopyFS(dir, files))
	listed, err := os.ReadFile(filepath.Join(dir, manifestFile))
	ok(t, err)
	ok(t, os.Remove(filepath.Join(dir, manifestFile)))

	r := &reader{t: t, cache: start(t, dir)}
	ok(t, json.Unmarshal(listed, &r.listed))
	r.maps = slices.DeleteFunc(openMaps(t, r.cache), func(m *fixture) bool { return r.listed[m.name] == nil })
	if len(r.maps) != len(r.listed) {
		t.Fatalf("openMaps opens %d of the directory's %d maps", len(r.maps), len(r.listed))
	}
	return r
}

// checkEntries checks all entries, and stops the test if one is wrong.
func (r *reader) checkEntries() {
	for _, m := range r.maps {
		for i := range r.listed[m.name] {
			r.checkEntry(m, i)
		}
	}
	if r.t.Failed() {
		r.t.FailNow()
	}
}

// checkEntry checks an entry's value, version and expiry time, or that it is gone.
func (r *reader) checkEntry(m *fixture, i int) {
	want := r.listed[m.name][i]
	got, err := m.get(i, want.Value)
	hasExpired := !want.ExpiresAt.IsZero() && want.ExpiresAt.Before(time.Now())
	switch {
	case want.Version == 0 || hasExpired:
		if !errors.Is(err, imdgo.ErrNotFound) {
			r.t.Errorf("map %q, entry %d: should be gone, but has version %d, error %v", m.name, i, got.Version, err)
		}
	case err != nil:
		r.t.Errorf("map %q, entry %d: %v", m.name, i, err)
	case got.Version != want.Version || got.ExpiresAt.Sub(want.ExpiresAt).Abs() > time.Second:
		r.t.Errorf("map %q, entry %d: got %+v, want %+v", m.name, i, got, want.stamp)
	}
}

// checkInvalidationMap checks that the invalidation map has kept its kind, and that it starts cold.
func (r *reader) checkInvalidationMap() {
	isKept := func(m monitor.Map) bool { return m.Name == templates && m.Invalidation }
	if !slices.ContainsFunc(r.cache.Cluster().Maps(), isKept) {
		r.t.Errorf("the invalidation map is not among %+v", r.cache.Cluster().Maps())
	}
	if !loadTemplate(r.t, r.cache) {
		r.t.Error("the invalidation map returned a value that this process has not loaded")
	}
}

// checkTags checks that each entry's tag removes that entry from the maps with tags, and no other entry.
func (r *reader) checkTags() {
	for i := range 2 * entriesPerStage {
		ok(r.t, r.cache.DeleteTags(r.t.Context(), tag(i)))
		for _, m := range r.maps {
			if m.hasTags {
				r.listed[m.name][i] = record{}
			}
		}
		r.t.Logf("DeleteTags returned nil for the tag of entry %d, which has %d bytes", i, len(tag(i)))
		r.checkEntries()
	}
}

// checkWrites checks that each map accepts writes, and that its versions continue.
func (r *reader) checkWrites() {
	for _, m := range r.maps {
		old := r.listed[m.name][plain]
		ok(r.t, m.set(plain, 200, 0))
		got, err := m.get(plain, 200)
		if err != nil || got.Version <= old.Version {
			r.t.Errorf("map %q: a write after version %d has %d, error %v", m.name, old.Version, got.Version, err)
		}
	}
}
