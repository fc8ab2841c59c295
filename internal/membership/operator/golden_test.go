package operator

import (
	"testing"

	"github.com/inelpandzic/imdgo/internal/testutil/golden"
)

func TestGoldenDrainRecord(t *testing.T) {
	t.Chdir("..") // package membership holds all golden files of its protocol
	golden.Message[drainRecord](t, "drain-record")
	golden.Bytes(t, "drain-key", []byte(drainLockKey))
}
