package imdgo

import (
	"slices"
	"testing"

	"github.com/inelpandzic/imdgo/internal/config"
)

func applied(t *testing.T, o Option) *config.Config {
	t.Helper()
	c := config.Default()
	if err := o.apply(c); err != nil {
		t.Fatal(err)
	}
	return c
}

func TestMembersAsPeopleTypeThem(t *testing.T) {
	want := []string{"1234567890:6701", "[::1]:7000", "dns:n2:6701"}
	for _, list := range []string{
		"1234567890,[::1]:7000,dns:n2",
		"1234567890; [::1]:7000; dns:n2;",
		"1234567890 [::1]:7000\tdns:n2",
		"1234567890,\u00a0[::1]:7000 , dns:n2",
		"\ufeff1234567890\r\n[::1]:7000\r\n\r\ndns:n2\r\n",
	} {
		if got := applied(t, WithMembers(list)).Members; !slices.Equal(got, want) {
			t.Errorf("the members of %q are %q, want %q", list, got, want)
		}
	}
}

// If one instance kept the line end, it would count as a zone of its own.
func TestZoneIgnoresSurroundingSpace(t *testing.T) {
	if got := applied(t, WithZone(" eu west\r\n")).Partitions.Zone; got != "eu west" {
		t.Errorf("the zone is %q", got)
	}
}
