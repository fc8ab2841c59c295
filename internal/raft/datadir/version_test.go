package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// directoryWith returns a directory whose identity has the given protocol version.
func directoryWith(t *testing.T, version uint8) string {
	dir := t.TempDir()
	id := newIdentity("a:1", 5, 6)
	id.ProtocolVersion = version
	must(t, id.write(filepath.Join(dir, "identity")))
	return dir
}

// In these states, a release that can read the directory would remove or replace its log.
func TestNewerDirectoryIsRejectedInAnyState(t *testing.T) {
	replacing := newIdentity("a:1", 5, 6)
	replacing.Moving = true
	for name, id := range map[string]identity{"in no cluster": newIdentity("a:1", 5, 0), "during Replace": replacing} {
		t.Run(name, func(t *testing.T) {
			d := &Dir{path: t.TempDir()}
			id.ProtocolVersion = protocol.Newest + 1
			must(t, id.write(d.identityPath()))
			must(t, os.Mkdir(d.stagingPath(), 0o700))
			fill(t, d)
			_, err := Open(d.path, "a:1", "", "v1.0.0")
			if err == nil || !strings.Contains(err.Error(), "has protocol version") {
				t.Errorf("Open = %v, want an error about the protocol version", err)
			}
			if !exists(d.LogPath()) || !exists(d.stagingPath()) {
				t.Error("Open removed files")
			}
		})
	}
}

func TestRaisedProtocolVersionIsPersisted(t *testing.T) {
	dir := directoryWith(t, protocol.First)
	d := mustOpen(t, dir)
	must(t, errors.Join(d.RaiseProtocolVersion(protocol.Newest+1), d.RaiseProtocolVersion(protocol.First),
		d.SetSplitBrain(nil), d.Close()))
	if _, err := Open(dir, "a:1", "", "v0.9.0"); err == nil || !strings.Contains(err.Error(), "imdgo v1.0.0") {
		t.Errorf("got error %v, want one that names the newer release", err)
	}
}

// A corrupt byte in the identity file must not be mistaken for a newer release, and a field added by a newer
// release must not be mistaken for corruption.
func TestNewerIdentityIsVerified(t *testing.T) {
	for replacement, corrupt := range map[string]bool{
		`"protocolVersion": 98`:              true,
		`"more": [1], "protocolVersion": 99`: false,
	} {
		path := filepath.Join(directoryWith(t, 99), "identity")
		b, err := os.ReadFile(path)
		must(t, err)
		must(t, os.WriteFile(path, []byte(strings.Replace(string(b), `"protocolVersion": 99`, replacement, 1)), 0o600))
		_, err = Open(filepath.Dir(path), "a:1", "", "v1.0.0")
		if errors.Is(err, ErrCorrupt) != corrupt {
			t.Errorf("with %s: error %v is misclassified as corrupt or not corrupt", replacement, err)
		}
	}
}
