package lint

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// goldenDigests holds the digest of each protocol version's golden files. An entry must never change after
// its release, because the nodes of that release cannot change.
var goldenDigests = map[string]string{
	"v1": "bad02fd8d91924efe6ee04fff5ad5d5ec482e200526c580ca5383cee7e834e06",
}

// TestGoldenFilesDoNotChange checks that no golden file was regenerated to make its test pass.
func TestGoldenFilesDoNotChange(t *testing.T) {
	for version, want := range goldenDigests {
		var files []string
		for _, packages := range []string{".", "*", "*/*", "*/*/*"} {
			paths, _ := filepath.Glob(filepath.Join(root, packages, "testdata", version, "*")) // a valid pattern
			for _, path := range paths {
				b, err := os.ReadFile(path)
				if err != nil {
					t.Fatal(err)
				}
				files = append(files, fmt.Sprintf("%s %x\n", filepath.Base(path), b))
			}
		}
		slices.Sort(files) // moving a package must not change the digest
		if got := fmt.Sprintf("%x", sha256.Sum256([]byte(strings.Join(files, "")))); got != want {
			t.Errorf("the golden files of %s have the digest %s: restore them, see docs/design/protocol-versions.md",
				version, got)
		}
	}
}
