package transport_test

import (
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/internal/transport"
)

func TestIncarnationStringRoundTrip(t *testing.T) {
	for inc, text := range map[transport.Incarnation]string{
		0: "0000000000000000", alice: "00000000000a11ce", ^transport.Incarnation(0): "ffffffffffffffff",
	} {
		if got := inc.String(); got != text {
			t.Errorf("String() = %q, want %q", got, text)
		}
		if got, err := transport.ParseIncarnation(text); err != nil || got != inc {
			t.Errorf("ParseIncarnation(%q) = %v, %v; want %v, nil", text, got, err, inc)
		}
	}
}

func TestParseIncarnationRejectsNonCanonicalInput(t *testing.T) {
	for _, text := range []string{
		"", "1", "0123456789abcde", "00123456789abcdef", "0123456789ABCDEF", "0x23456789abcdef", "+123456789abcdef",
		"0123456789abcdeg", " 123456789abcdef", "0123_456789abcde", strings.Repeat("f", 1000),
	} {
		if got, err := transport.ParseIncarnation(text); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("ParseIncarnation(%q) = %v, %v; want an error containing the input", text, got, err)
		}
	}
}

func TestNewIDsAreUniqueAndNotZero(t *testing.T) {
	seen := map[uint64]bool{0: true}
	for range 1000 {
		for _, n := range []uint64{uint64(transport.NewIncarnation()), uint64(transport.NewClusterID())} {
			if seen[n] {
				t.Fatalf("ID %x is zero or not unique", n)
			}
			seen[n] = true
		}
	}
}
