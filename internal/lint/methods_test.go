package lint

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestTypesAreSmall checks that a reader can keep the methods of a type in mind.
func TestTypesAreSmall(t *testing.T) {
	const most = 60
	receiver, methods := regexp.MustCompile(`(?m)^func \((?:\w+ )?\*?(\w+)`), make(map[string]int)
	err := filepath.WalkDir(root, func(file string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(file) != ".go" || strings.HasSuffix(file, "_test.go") {
			return err
		}
		src, err := os.ReadFile(file)
		for _, found := range receiver.FindAllSubmatch(src, -1) {
			methods[filepath.Dir(file)+"."+string(found[1])]++
		}
		return err
	})
	if err != nil || len(methods) == 0 {
		t.Fatalf("found %d types: %v", len(methods), err)
	}
	for name, n := range methods {
		if name = filepath.Base(name); n > most && name != "fsm.Machine" && name != "group.Replica" {
			t.Errorf("%s has %d methods, and the maximum is %d: split the type", name, n, most)
		}
	}
}
