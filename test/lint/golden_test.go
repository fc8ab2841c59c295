package lint

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// released has the digest of the golden files of each level. A line never changes after the release
// of its level: the nodes of that release stay as they are.
var released = map[string]string{
	"level3": "0b04fa41af206e8aa6f65fca932a4ff40c429e277f8ddac18d02d369a8299d1f",
}

// TestGoldenFilesDoNotChange checks that no golden file was recorded again to make its test
// pass.
func TestGoldenFilesDoNotChange(t *testing.T) {
	for level, want := range released {
		digest := sha256.New()
		for _, packages := range []string{".", "*", "internal/*"} {
			paths, _ := filepath.Glob(filepath.Join(root, packages, "testdata", level, "*")) // the pattern is valid
			for _, path := range paths {
				b, err := os.ReadFile(path)
				if err != nil {
					t.Fatal(err)
				}
				fmt.Fprintf(digest, "%s %x\n", filepath.Base(path), b)
			}
		}
		if got := fmt.Sprintf("%x", digest.Sum(nil)); got != want {
			t.Errorf("the golden files of %s have the digest %s: restore them, see docs/design/levels.md", level, got)
		}
	}
}
