package golden

import (
	"os"
	"path/filepath"
	"testing"
)

func TestRecordingLeavesFrozenFilesAlone(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.MkdirAll(Path(".", ""), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(Path(".", "frozen"), []byte("old"), 0o644); err != nil {
		t.Fatal(err)
	}
	defer func(was bool) { *record = was }(*record)
	*record = true
	for _, step := range []struct{ name, write, want string }{
		{"frozen", "new", "old"},
		{"added", "first", "first"},
		{"added", "second", "first"},
	} {
		if got := File(t, step.name, func() []byte { return []byte(step.write) }); string(got) != step.want {
			t.Errorf("recording %q as %s returned %q, want %q", step.write, step.name, got, step.want)
		}
	}
	if files := readAll(t, "."); len(files) != 2 || string(files["frozen"]) != "old" {
		t.Errorf("the golden files are %q, want the old one and the added one", files)
	}
	if _, err := os.Stat(filepath.Join("testdata", unreleased, "added")); err != nil {
		t.Errorf("the new file is not in the unreleased set: %v", err)
	}
}
