package lint

import (
	"flag"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/inelpandzic/imdgo/internal/testutil/markdown"
)

var wrap = flag.Bool("wrap", false, "wrap the prose of the documents")

func TestProseIsWrapped(t *testing.T) {
	err := filepath.WalkDir(root, func(file string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(file) != ".md" {
			return err
		}
		text, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		wrapped := markdown.Wrap(string(text))
		if wrapped == string(text) {
			return nil
		}
		if *wrap {
			return os.WriteFile(file, []byte(wrapped), 0o644)
		}
		t.Errorf("%s has prose beyond column %d; run go -C test/system test ./lint -run Prose -wrap", file,
			markdown.Width)
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}
