package discovery_test

import (
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/internal/membership/discovery"
)

func TestParse(t *testing.T) {
	for in, want := range map[string]string{
		"192.168.10.1":             "192.168.10.1:6701",
		"192.168.10.1:80":          "192.168.10.1:80",
		"::1":                      "[::1]:6701",
		"[::1]":                    "[::1]:6701",
		"[::1]:7000":               "[::1]:7000",
		"2001:DB8:0:0:0:0:0:1":     "[2001:db8::1]:6701",
		"::ffff:10.0.0.1":          "10.0.0.1:6701",
		"fe80::1%eth0":             "[fe80::1%eth0]:6701",
		"Cache-1.example.com":      "cache-1.example.com:6701",
		"cache_1:6701":             "cache_1:6701",
		"localhost:0":              "localhost:0",
		"xn--bcher-kva.example.":   "xn--bcher-kva.example.:6701",
		strings.Repeat("a", 63):    strings.Repeat("a", 63) + ":6701",
		"10.0.0.1.example.com:443": "10.0.0.1.example.com:443",
	} {
		got, err := discovery.Parse(in)
		if err != nil || got != want {
			t.Errorf("Parse(%q) = %q, %v, want %q", in, got, err, want)
		}
	}
}

func TestParseErrors(t *testing.T) {
	for _, in := range []string{"", ":", ":6701", "host:", "host:port", "host:65536", "host:-1", "host:+80", "host:080",
		"a:b:c", "::1:6701:x", "[::1", "http://host", "host/path", "10.0.0.256", "127.1", "0.0.0.0.", "-host", "a..b",
		"ho st", strings.Repeat("a", 64),
		strings.Repeat("a.", 130) + "b", "höst"} {
		got, err := discovery.Parse(in)
		if err == nil {
			t.Errorf("Parse(%q) = %q, want an error", in, got)
		} else if !strings.Contains(err.Error(), in) {
			t.Errorf("Parse(%q): the error does not quote the address: %v", in, err)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, s := range []string{"host", "[::1]:1", "fe80::1%0", "1.2.3.4:5"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		once, err := discovery.Parse(s)
		if err != nil {
			return
		}
		if _, _, err := net.SplitHostPort(once); err != nil {
			t.Errorf("Parse(%q) = %q: %v", s, once, err)
		}
		if twice, err := discovery.Parse(once); err != nil || twice != once {
			t.Errorf("Parse(%q) = %q, and Parse of the result is %q, %v", s, once, twice, err)
		}
	})
}

func TestParseListMakesListsComparable(t *testing.T) {
	a, err := discovery.ParseList([]string{"B:6701", "a", "[::1]:6701", "::1"})
	if err != nil {
		t.Fatal(err)
	}
	b, err := discovery.ParseList([]string{" ::1", "", "A:6701\n", "b", " "})
	if err != nil || !slices.Equal(a, b) {
		t.Errorf("ParseList() = %q and %q, %v; want equal lists", a, b, err)
	}
	if _, err := discovery.ParseList([]string{"a", "b:0"}); err == nil || !strings.Contains(err.Error(), "b:0") {
		t.Errorf("ParseList() with port 0 = %v, want an error that names b:0", err)
	}
}
