package transport

import (
	"bytes"
	"errors"
	"strings"
	"testing"
)

var samplePreamble = preamble{lowest: 1, highest: 4, purpose: PurposeTransfer, origin: 0x2122232425262728,
	clusterName: "blue"}

func TestChecksumDetectsFlippedBits(t *testing.T) {
	flipped := func(b []byte, bit int) *bytes.Reader {
		b = bytes.Clone(b)
		b[bit/8] ^= 1 << (bit % 8)
		return bytes.NewReader(b)
	}
	b := samplePreamble.encode()
	if got, err := readPreamble(bytes.NewReader(b)); err != nil || got != samplePreamble {
		t.Errorf("got %+v, %v, want %+v", got, err, samplePreamble)
	}
	for bit := range 8 * len(b) {
		if _, err := readPreamble(flipped(b, bit)); err == nil {
			t.Errorf("a preamble with flipped bit %d was accepted", bit)
		}
	}
	r := reply{1, Admitted, 7, 1, 4}
	if got, err := readReply(bytes.NewReader(r.encode())); err != nil || got != r {
		t.Errorf("got %+v, %v, want %+v", got, err, r)
	}
	for bit := range 8 * replySize {
		if _, err := readReply(flipped(r.encode(), bit)); !errors.Is(err, ErrProtocol) {
			t.Errorf("a reply with flipped bit %d: %v, want ErrProtocol", bit, err)
		}
	}
}

func FuzzPreamble(f *testing.F) {
	f.Add(samplePreamble.encode())
	f.Add(samplePreamble.encode()[:20])
	f.Add([]byte("GET / HTTP/1.1\r\nHost: example.org\r\n\r\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(b) == preambleSize { // the fuzzer cannot guess checksums
			addChecksum(b)
		}
		pre, err := readPreamble(bytes.NewReader(b))
		if err != nil {
			return
		}
		if again, err := readPreamble(bytes.NewReader(pre.encode())); err != nil || again != pre {
			t.Fatalf("the preamble %+v was read as %+v after encoding, %v", pre, again, err)
		}
	})
}

// Anyone who can reach the port can send a cluster name or a node address, and both are later printed in
// logs, events or IDs.
func TestRemoteNamesMustBePrintable(t *testing.T) {
	for _, name := range []string{"\x1b]0;title\a", "a\nb", "a b", "ü"} {
		p := samplePreamble
		p.clusterName = name
		got, err := readPreamble(bytes.NewReader(p.encode()))
		if !errors.Is(err, ErrProtocol) || got.clusterName != "" {
			t.Errorf("cluster name %q decoded to %q, %v; want ErrProtocol", name, got.clusterName, err)
		}
		if CheckAddress(name+":1") == nil {
			t.Errorf("the address %q was accepted", name+":1")
		}
	}
	for _, addr := range []string{"", "a:1/0000000000000001", "a:1#x", strings.Repeat("a", MaxAddress+1)} {
		if CheckAddress(addr) == nil {
			t.Errorf("the address %q was accepted", addr)
		}
	}
	if got := Sanitize("a\x1b[2J\nb\xffü"); got != "a.[2J.b\ufffdü" {
		t.Errorf("Sanitize() = %q, want unprintable characters replaced", got)
	}
}
