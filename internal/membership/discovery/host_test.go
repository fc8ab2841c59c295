package discovery

import (
	"context"
	"net/netip"
	"strings"
	"testing"
)

func parseIPs(list string) (ips []netip.Addr) {
	for ip := range strings.FieldsSeq(list) {
		ips = append(ips, netip.MustParseAddr(ip))
	}
	return ips
}

// peerResolver resolves every name to the same addresses.
type peerResolver struct {
	Resolver
	peers string
}

func (r peerResolver) LookupNetIP(context.Context, string, string) ([]netip.Addr, error) {
	return parseIPs(r.peers), nil
}

// A node starts before DNS lists it. The first address of each machine is that of its default route.
func TestUnlistedNodeAdvertisesTheNetworkOfItsPeers(t *testing.T) {
	for _, test := range []struct{ name, machine, peers, route, want string }{
		{"Swarm", "172.18.0.3 10.0.1.7", "10.0.1.5 10.0.1.6", "", "10.0.1.7"},
		{"Fly.io", "172.19.4.2 fdaa:0:1::7", "fdaa:0:1::5", "", "[fdaa:0:1::7]"},
		{"Fargate", "10.0.1.7 169.254.172.2", "10.0.1.5", "", "10.0.1.7"},
		{"IPv6 pod with IPv4 egress", "169.254.172.2 2001:db8::7", "2001:db8::5", "", "[2001:db8::7]"},
		{"the route beats the prefix", "10.0.0.1 192.168.0.7", "10.0.1.5", "192.168.0.7", "192.168.0.7"},
		{"the route has another source", "203.0.113.7 10.0.0.7", "10.0.0.5", "192.168.0.7", "10.0.0.7"},
		{"no peers", "2001:db8::7 172.18.0.3 10.0.1.7", "", "", "172.18.0.3"},
	} {
		host := Host{
			Resolver:  peerResolver{peers: test.peers},
			Addresses: func() ([]netip.Addr, error) { return parseIPs(test.machine), nil },
		}
		source, _ := netip.ParseAddr(test.route) // the zero value if there is no route
		host.Route = func(netip.Addr) netip.Addr { return source }
		endpoints, err := Endpoints(host, []string{"dns:shop:6701"}, "", "")
		if err != nil || endpoints[0].Name != test.want+":6701" {
			t.Errorf("%s: got %v, %v, want %s", test.name, endpoints, err, test.want)
		}
	}
}

func TestRoutesDefaultToTheKernel(t *testing.T) {
	loopback := netip.MustParseAddr("127.0.0.1")
	if got := (Host{}).route(loopback); got != loopback {
		t.Errorf("the route to %v has the source %v", loopback, got)
	}
}
