package value_test

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/value"
)

// A rate has a text with two decimals.
type rate float64

func (r rate) MarshalText() ([]byte, error) { return fmt.Appendf(nil, "%.2f", float64(r)), nil }

func (r *rate) UnmarshalText(b []byte) error {
	f, err := strconv.ParseFloat(string(b), 64)
	*r = rate(f)
	return err
}

// A role is an enum. Its methods treat each of the values after admin as a different kind of enum does.
type role int

const (
	unset role = iota // its text does not decode
	admin
	failsToMarshal
	panicsInUnmarshal
	readsAsAdmin
	hasNilText
)

func (r role) MarshalText() ([]byte, error) {
	switch r {
	case admin, readsAsAdmin:
		return []byte("admin"), nil
	case failsToMarshal:
		return nil, errors.New("invalid role")
	case panicsInUnmarshal:
		return []byte{}, nil
	case hasNilText:
		return nil, nil
	}
	return []byte("unknown"), nil
}

func (r *role) UnmarshalText(b []byte) error {
	if b[0] != 'a' {
		return errors.New("unknown role")
	}
	*r = admin
	return nil
}

// A laterRole is role after a release has added a name at the front.
type laterRole int

var laterRoles = []string{"guest", "owner", "admin"}

func (r laterRole) MarshalText() ([]byte, error) { return []byte(laterRoles[r]), nil }

func (r *laterRole) UnmarshalText(b []byte) error {
	*r = laterRole(slices.Index(laterRoles, string(b)))
	return nil
}

// inField returns a struct that has v as its field.
func inField[T any](v T) struct{ F T } { return struct{ F T }{v} }

func checkLoaded[V any](t *testing.T, want V) {
	t.Helper()
	codec := mustCodec[V](t)
	b, err := codec.EncodeLoaded(want, value.MaxBytes)
	if err != nil {
		t.Fatal(err)
	}
	got, err := codec.Decode(b)
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%#v was loaded as %#v, error %v", want, got, err)
	}
}

func TestLoadedNumberKeepsWhatItsTextWouldLose(t *testing.T) {
	checkLoaded(t, map[rate]*rate{0.0125: new(rate(0.0125)), 0.011: new(rate(0.5))})
	for r := range hasNilText + 1 {
		checkLoaded(t, r)
		checkLoaded(t, inField(r))
		checkLoaded(t, &r)
	}
}

func TestWrittenNumberIsStoredAsSuchIfItsTextDoesNotDecode(t *testing.T) {
	checkRoundTrip(t, inField(unset), inField(panicsInUnmarshal))
	if b, err := mustCodec[role](t).Encode(failsToMarshal); err == nil {
		t.Errorf("got %x, want the error of MarshalText", b)
	}
}

// A written value may be the only copy, and an earlier release reads only its text.
func TestWrittenValueKeepsATextThatDecodes(t *testing.T) {
	for want, b := range map[string][]byte{
		"0.01":      encoded(t, inField(rate(0.0125))),
		"admin":     encoded(t, inField(readsAsAdmin)),
		"192.0.2.1": encoded(t, inField(net.IP{192, 0, 2, 1})),
	} {
		got, err := mustCodec[struct{ F string }](t).Decode(b[1:])
		if err != nil || got.F != want {
			t.Errorf("got the text %q, error %v, want %q", got.F, err, want)
		}
	}
}

// A secret hides itself.
type secret []byte

func (secret) MarshalText() ([]byte, error)    { return []byte("***"), nil }
func (s *secret) UnmarshalText(b []byte) error { *s = b; return nil }

func TestLoadedBytesKeepTheirMask(t *testing.T) {
	b, err := mustCodec[secret](t).EncodeLoaded(secret("hash"), value.MaxBytes)
	if err != nil || string(b) != "\xc4\x03***" {
		t.Errorf("got %q, error %v, want only the mask", b, err)
	}
}

func TestRenumberedEnumKeepsItsMeaning(t *testing.T) {
	later := mustCodec[laterRole](t)
	if got, err := later.Decode(encoded(t, admin)[1:]); err != nil || got != 2 {
		t.Errorf("admin has become role %d, error %v, want 2", got, err)
	}
	if got, err := later.Decode(encoded(t, unset)[1:]); err == nil {
		t.Errorf("a role without a name has become role %d", got)
	}
}

func TestOperatorMustNameAnEnum(t *testing.T) {
	if b, err := mustPlan[role](t).FromJSON([]byte("99")); err == nil {
		t.Errorf("got %x, want an error", b)
	}
}

func TestIPKeepsItsLength(t *testing.T) {
	short := net.IP{192, 0, 2, 0}
	checkRoundTrip(t, short, short.To16(), net.IPv6loopback, nil)
	checkRoundTrip(t, &net.IPNet{IP: short, Mask: net.CIDRMask(24, 32)})
	checkRoundTrip(t, []*net.IP{&short, new(net.IP), nil})
}

func TestStoredStringIsReadAsText(t *testing.T) {
	const text = "198.51.100.27:44318" // as long as the binary form of an IPv6 address with a zone
	want := netip.MustParseAddrPort(text)
	fits(t, inField(text), inField(want))
	fits(t, new(text), want)
	fits(t, inField("https://a.test"), inField(url.URL{Scheme: "https", Host: "a.test"})) // it has no UnmarshalText

	// These 4 bytes are the binary form of an address, but no text. Only a whole value can be raw bytes.
	const raw = "\x0a\x00\x00\x07"
	fits(t, new(raw), netip.MustParseAddr("10.0.0.7"))
	if got, err := mustCodec[struct{ F netip.Addr }](t).Decode(encoded(t, inField(raw))[1:]); err == nil {
		t.Errorf("got %v, want an error", got)
	}
}
