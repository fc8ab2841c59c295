//go:build !(386 || amd64 || arm || arm64 || ppc64 || ppc64le || s390x)

package integration

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo"
)

// If raft-boltdb does not support the architecture, New rejects a data directory without creating any
// files, but works without one. To run this test on such an architecture:
//
//	GOARCH=riscv64 go test -exec qemu-riscv64 -run '^TestDataDirIsUnsupported$' ./test/integration
func TestDataDirIsUnsupported(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	_, err := imdgo.New(imdgo.WithDataDir(dir))
	if !errors.Is(err, imdgo.ErrInvalid) || !strings.Contains(err.Error(), dir) {
		t.Errorf("New returned %v", err)
	}
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the directory exists: %v", err)
	}
	cache, err := imdgo.New()
	if err != nil {
		t.Fatal(err)
	}
	if err := cache.Set("key", "value"); err != nil {
		t.Error(err)
	}
	if got, _ := cache.Get("key"); got != "value" {
		t.Errorf("Get returned %v", got)
	}
	if err := cache.Close(); err != nil {
		t.Error(err)
	}
}
