package logstore

import (
	"bytes"
	"path/filepath"
	"runtime"
	"testing"
	"weak"

	"github.com/hashicorp/raft"
)

func TestReadersShareLargeEntries(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	d, err := OpenDurable(DurableConfig{Path: filepath.Join(t.TempDir(), "log"), Create: true, OnFull: func() {}})
	check(err)
	defer d.Close()
	store := func(b byte) {
		check(d.StoreLog(&raft.Log{Index: 1, Term: uint64(b), Data: bytes.Repeat([]byte{b}, minSharedSize)}))
	}
	read := func(want byte) *byte {
		var log raft.Log
		check(d.GetLog(1, &log))
		if log.Term != uint64(want) || !bytes.Equal(log.Data, bytes.Repeat([]byte{want}, minSharedSize)) {
			t.Fatalf("got term %d and data of term %d, want %d", log.Term, log.Data[0], want)
		}
		return &log.Data[0]
	}
	store(1)
	held := read(1)
	if read(1) != held {
		t.Error("the second reader got a copy")
	}
	check(d.DeleteRange(1, 1)) // a new leader replaces the entry while a reader holds it
	store(2)
	unused := weak.Make(read(2))
	runtime.KeepAlive(held)
	runtime.GC()
	if unused.Value() != nil {
		t.Error("the log keeps data in memory that has no reader")
	}
	read(2)
}
