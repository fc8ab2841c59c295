package partition

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestRemoveEpochsKeepsOneEpochAndOtherPartitions(t *testing.T) {
	s := storage{dir: filepath.Join(t.TempDir(), "data[1]")} // the path is not a pattern
	if err := s.removeEpochs(1, 10); err != nil {
		t.Fatalf("removeEpochs without a directory: %v", err)
	}
	for _, name := range []string{"01-9", "01-10", "01-11", "01-12.tmp", "02-12", "previous"} {
		if err := os.MkdirAll(filepath.Join(s.dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if got := s.newestEpoch(1); got != 11 {
		t.Errorf("newestEpoch(1) = %d, want 11", got)
	}

	if err := s.removeEpochs(1, 10); err != nil {
		t.Fatal(err)
	}

	entries, err := os.ReadDir(s.dir)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, e := range entries {
		got = append(got, e.Name())
	}
	if want := []string{"01-10", "02-12", "previous"}; !slices.Equal(got, want) {
		t.Errorf("directories = %q, want %q", got, want)
	}
}
