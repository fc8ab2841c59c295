package snapshot

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
)

// The file is closed, so each sync shows as an error.
func TestFileSinkSyncsInSteps(t *testing.T) {
	file, err := os.Create(filepath.Join(t.TempDir(), "state.bin"))
	if err != nil {
		t.Fatal(err)
	}
	if err := file.Close(); err != nil {
		t.Fatal(err)
	}
	s := &fileSink{SnapshotSink: &raft.DiscardSnapshotSink{}, stateFile: file}
	half := make([]byte, maxUnsynced/2)
	for i, want := range []error{nil, os.ErrClosed, nil, os.ErrClosed} {
		if _, err := s.Write(half); !errors.Is(err, want) {
			t.Errorf("write %d returned %v, want %v", i+1, err, want)
		}
	}
}
