package discovery

import (
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// Names returns a function that shortens a member ID to a display name, such as "cache-1" for
// "cache-1.cache.default.svc.cluster.local:6701/83daeedf765b7ae7". Members whose names would collide keep
// their addresses. A departed member keeps its name unless another member uses it.
func Names(ids []string) func(id string) string {
	return func(id string) string {
		address := addressOf(id)
		label := firstLabel(address)
		for _, other := range ids {
			other = addressOf(other)
			if other != address && firstLabel(other) == label {
				return address
			}
		}
		return label
	}
}

// Find returns the member IDs that match name. name is compared with the IDs first, then with the display names from
// [Names], and then with parts of the addresses. Because of that order, a display name always finds the member that it
// stands for.
func Find(ids []string, name string) (found []string) {
	if name == "" {
		return nil
	}
	short := Names(ids)
	for _, forms := range []func(id string) []string{
		func(id string) []string { return []string{id} },
		func(id string) []string { return []string{short(id)} },
		func(id string) []string {
			address := transport.TrimIncarnation(id)
			full, port, _ := net.SplitHostPort(address)
			label := firstLabel(full)
			return []string{address, addressOf(id), full, label, label + ":" + port}
		},
	} {
		for _, id := range ids {
			if slices.Contains(forms(id), name) {
				found = append(found, id)
			}
		}
		if len(found) > 0 {
			return found
		}
	}
	return nil
}

// addressOf returns the address part of a member ID, without the default port.
func addressOf(id string) string {
	return strings.TrimSuffix(transport.TrimIncarnation(id), ":"+DefaultPort)
}

// firstLabel returns the part of a host name before the first dot. It returns IP addresses unchanged.
func firstLabel(address string) string {
	if _, err := netip.ParseAddrPort(address); err == nil {
		return address
	}
	if _, err := netip.ParseAddr(strings.Trim(address, "[]")); err == nil {
		return address
	}
	label, _, _ := strings.Cut(address, ".")
	return label
}
