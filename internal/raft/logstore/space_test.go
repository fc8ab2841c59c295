package logstore

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func swapNow(swap func() error) error { return swap() }

// openCompacted returns a log that holds a vote and whose file consists mostly of free pages. It also returns
// the entries that remain in the log.
func openCompacted(t *testing.T, dir string) (*Durable, []*raft.Log) {
	t.Helper()
	d := open(t, dir, true)
	var logs []*raft.Log
	for i := range 40 {
		logs = append(logs, &raft.Log{Index: uint64(i + 1), Term: 7, Data: bytes.Repeat([]byte{byte(i + 1)}, 20_000)})
	}
	must(t, errors.Join(d.StoreLogs(logs), d.SetUint64([]byte(TermKey), 7), d.Set([]byte(voteKey), []byte("n2")),
		d.DeleteRange(1, 37)))
	return d, logs[37:]
}

func checkContents(t *testing.T, d *Durable, want []*raft.Log) {
	t.Helper()
	must(t, d.check(want))
	term, err := d.GetUint64([]byte(TermKey))
	vote, voteErr := d.Get([]byte(voteKey))
	if err := errors.Join(err, voteErr); err != nil || term != 7 || string(vote) != "n2" {
		t.Errorf("term %d, vote %q, error %v, want 7 and n2", term, vote, err)
	}
}

// An append and the following deletion must not grow the file by more than MaxGrowth, and FileSize must match
// the size on disk.
func TestFileGrowsByAtMostMaxGrowth(t *testing.T) {
	dir, random := t.TempDir(), rand.New(rand.NewPCG(1, 2))
	d, last := open(t, dir, true), uint64(0)
	for range 60 {
		var logs []*raft.Log
		var total int64
		size := 1 << random.IntN(18)
		for range 1 + random.IntN(min(MaxAppend, 1<<18/size)) {
			last++
			logs = append(logs, &raft.Log{Index: last, Data: make([]byte, size/2+random.IntN(size))})
			total += sizeOnDisk(logs[len(logs)-1])
		}
		limit := d.FileSize() + d.MaxGrowth(total)
		must(t, d.StoreLogs(logs))
		if random.IntN(4) == 0 {
			must(t, d.DeleteRange(0, random.Uint64N(last)))
		}
		info, err := os.Stat(d.path)
		must(t, err)
		if info.Size() > limit || info.Size() != d.FileSize() {
			t.Fatalf("file has %d bytes, want FileSize() = %d and at most %d", info.Size(), d.FileSize(), limit)
		}
	}
}

func TestRewriteShrinksTheFileAndKeepsItsContents(t *testing.T) {
	dir := t.TempDir()
	d, logs := openCompacted(t, dir)
	before := d.FileSize()
	must(t, d.Rewrite(swapNow))
	if d.FileSize() > before/4 {
		t.Errorf("the file shrank from %d to %d bytes, want at most a quarter", before, d.FileSize())
	}
	checkContents(t, d, logs)
	logs = append(logs, &raft.Log{Index: 41, Term: 7})
	must(t, d.StoreLog(logs[len(logs)-1]))
	checkContents(t, reopen(t, d, dir), logs)
}

// The copy exists beside the original, so it counts toward the size of the data directory.
func TestRewriteWritesLargeEntriesOnce(t *testing.T) {
	d := open(t, t.TempDir(), true)
	var logs []*raft.Log
	for i := range 3 {
		logs = append(logs, &raft.Log{Index: uint64(i + 1), Data: make([]byte, rewriteBatchBytes)})
	}
	must(t, errors.Join(d.StoreLogs(logs), d.SetUint64([]byte(TermKey), 7), d.Set([]byte(voteKey), []byte("n2")),
		d.DeleteRange(1, 1)))
	must(t, d.Rewrite(swapNow))
	if d.FileSize() > d.Bytes()*11/10 {
		t.Errorf("the file has %d bytes, for %d bytes of entries", d.FileSize(), d.Bytes())
	}
	checkContents(t, d, logs[1:])
}

// The test simulates crashes by copying the directory at each step of Rewrite.
func TestCrashDuringRewriteLosesNothing(t *testing.T) {
	dir, before, after := t.TempDir(), t.TempDir(), t.TempDir()
	d, logs := openCompacted(t, dir)
	must(t, d.Rewrite(func(swap func() error) error {
		return errors.Join(os.CopyFS(before, os.DirFS(dir)), swap(), os.CopyFS(after, os.DirFS(dir)))
	}))
	for _, crashed := range []string{before, after} {
		checkContents(t, open(t, crashed, false), logs)
		if _, err := os.Stat(filepath.Join(crashed, "raft.db"+rewriteSuffix)); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("Stat(temporary file) = %v, want ErrNotExist", err)
		}
	}
}

// A copy of the file from before a Rewrite lacks the votes cast since then, so OpenDurable must reject it.
func TestOpenRejectsTheFileFromBeforeARewrite(t *testing.T) {
	dir := t.TempDir()
	d, _ := openCompacted(t, dir)
	old, err := os.ReadFile(d.path)
	must(t, err)
	must(t, errors.Join(d.Rewrite(swapNow), d.SetUint64([]byte(TermKey), 8), d.Close(),
		os.WriteFile(d.path, old, 0o600)))
	if _, err := OpenDurable(config(t, dir, false)); !errors.Is(err, ErrCorrupt) {
		t.Errorf("OpenDurable = %v, want ErrCorrupt", err)
	}
}

// If the directory cannot be synced after Rewrite, a restart may find either the old or the new file, so the
// node must stop.
func TestFailedSyncAfterRewriteStopsTheNode(t *testing.T) {
	d, _ := openCompacted(t, t.TempDir())
	var failure error
	d.onFailure = func(err error) { failure = err }
	errSync := errors.New("sync failed")
	if err := d.Rewrite(func(swap func() error) error { return errors.Join(swap(), errSync) }); err == nil {
		t.Error("Rewrite succeeded despite the failed sync")
	}
	if err := d.StoreLog(&raft.Log{Index: 41, Term: 7}); err == nil || !errors.Is(failure, errSync) {
		t.Errorf("StoreLog = %v, failure = %v, want errors", err, failure)
	}
}

func TestReleaseFreePagesKeepsTheContents(t *testing.T) {
	dir := t.TempDir()
	d, logs := openCompacted(t, dir)
	must(t, d.ReleaseFreePages())
	checkContents(t, d, logs)
	checkContents(t, reopen(t, d, dir), logs)
}
