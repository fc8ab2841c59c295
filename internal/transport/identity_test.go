package transport_test

import (
	"strings"
	"testing"

	"github.com/hashicorp/raft"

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

func TestSucceeds(t *testing.T) {
	first := transport.NewClusterID()
	id := first
	for range 16 {
		if id = id.Successor(); !id.Succeeds(first) || first.Succeeds(id) {
			t.Fatalf("%v must succeed %v, and not the reverse", id, first)
		}
	}
	if later := first + 1<<30; first.Succeeds(first) || later.Succeeds(first) {
		t.Errorf("neither %v nor %v, which is a second younger, may succeed the former", first, later)
	}
}

func TestAddressRoundTrip(t *testing.T) {
	if got, want := transport.Address("10.0.0.1:6701", 0x0123456789abcdef),
		"10.0.0.1:6701/0123456789abcdef"; string(got) != want {
		t.Errorf("Address = %q, want %q", got, want)
	}
	for _, addr := range []string{"10.0.0.1:6701", "[::1]:6701", "[fe80::1%eth0]:6701", "host.example:1",
		"odd/host:1", ""} {
		got, inc, err := transport.SplitAddress(transport.Address(addr, bob))
		if err != nil || got != addr || inc != bob {
			t.Errorf("SplitAddress(Address(%q, bob)) = %q, %v, %v; want %q, %v, nil", addr, got, inc, err, addr, bob)
		}
	}
}

func TestSplitAddressErrorQuotesAddress(t *testing.T) {
	for _, a := range []raft.ServerAddress{"", "10.0.0.1:6701", "10.0.0.1:6701/", "10.0.0.1:6701/xyz", "/"} {
		if _, _, err := transport.SplitAddress(a); err == nil || !strings.Contains(err.Error(), string(a)) {
			t.Errorf("SplitAddress(%q) = %v; want an error containing the input", a, err)
		}
	}
}
