package group

import (
	"testing"

	"github.com/inelpandzic/imdgo/internal/testutil/golden"
)

// The golden directory of package integration holds no sealed replica.
func TestGoldenSealedFile(t *testing.T) { golden.Bytes(t, "sealed-name", []byte(sealedFile)) }
