package discovery_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/internal/membership/discovery"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// fakeDNS is a resolver whose records a test can change between lookups.
type fakeDNS struct {
	hosts    map[string]string // IP addresses by host; "?" means no response
	services map[string][]*net.SRV
}

var errNoResponse = errors.New("no response")

func (r *fakeDNS) LookupNetIP(_ context.Context, _, host string) (ips []netip.Addr, err error) {
	if r.hosts[host] == "?" {
		return nil, errNoResponse
	}
	for ip := range strings.FieldsSeq(r.hosts[host]) {
		ips = append(ips, netip.MustParseAddr(ip))
	}
	return ips, nil
}

func (r *fakeDNS) LookupSRV(_ context.Context, _, _, name string) (string, []*net.SRV, error) {
	if r.services == nil {
		return "", nil, errNoResponse
	}
	return "", r.services[name], nil
}

// seeds returns a Seeds that resolves list with r.
func seeds(t *testing.T, r discovery.Resolver, list ...string) *discovery.Seeds {
	t.Helper()
	parsed, err := discovery.ParseList(list)
	if err != nil {
		t.Fatal(err)
	}
	return discovery.NewSeeds(discovery.Host{Resolver: r}, parsed)
}

// wantAddresses resolves the seeds and checks the hosts of the resulting addresses.
func wantAddresses(t *testing.T, s *discovery.Seeds, want string) {
	t.Helper()
	var got []string
	for _, addr := range s.Addresses(t.Context(), 0) {
		host, _, _ := net.SplitHostPort(addr)
		got = append(got, host)
	}
	if got := strings.Join(got, " "); got != want {
		t.Errorf("after %v, the addresses are %q, want %q", time.Since(start), got, want)
	}
}

// start is the initial time of every synctest bubble.
var start = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)

func TestResponsesWithinAMinuteAreMerged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dns := &fakeDNS{hosts: map[string]string{"shop": "10.0.0.1 10.0.0.2"}}
		s := seeds(t, dns, "dns:shop")
		wantAddresses(t, s, "10.0.0.1 10.0.0.2")
		dns.hosts["shop"] = "10.0.0.2 10.0.0.3"
		for range 60 {
			time.Sleep(time.Second)
			wantAddresses(t, s, "10.0.0.1 10.0.0.2 10.0.0.3")
		}
		time.Sleep(time.Second)
		wantAddresses(t, s, "10.0.0.2 10.0.0.3")
	})
}

func TestRecentAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dns := &fakeDNS{hosts: map[string]string{"static": "10.0.0.9"}}
		s := seeds(t, dns, "static", "dns:shop")
		for _, step := range []struct {
			after          time.Duration
			response, want string
		}{
			{0, "?", ""},
			{time.Second, "10.0.0.1 10.0.0.2", "10.0.0.1 10.0.0.2"},
			{30 * time.Second, "10.0.0.2 10.0.0.3", "10.0.0.1 10.0.0.2 10.0.0.3"}, // one response hides no node
			{2 * time.Second, "10.0.0.2 10.0.0.3", "10.0.0.1 10.0.0.2 10.0.0.3"},
			{time.Second, "10.0.0.2 10.0.0.3", "10.0.0.2 10.0.0.3"},
			{time.Hour, "?", "10.0.0.2 10.0.0.3"},
			{time.Second, "10.0.0.1 10.0.0.2 10.0.0.3", "10.0.0.1 10.0.0.2 10.0.0.3"},
		} {
			time.Sleep(step.after)
			dns.hosts["shop"] = step.response
			s.Addresses(t.Context(), 0)
			got := strings.ReplaceAll(strings.Join(s.Recent(2500*time.Millisecond), " "), ":6701", "")
			if got != step.want {
				t.Errorf("after %v, the recent addresses are %q, want %q", time.Since(start), got, step.want)
			}
		}
	})
}

func TestFailedLookupsKeepAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dns := &fakeDNS{hosts: map[string]string{"shop": "10.0.0.1 10.0.0.2"}}
		s := seeds(t, dns, "dns:shop")
		wantAddresses(t, s, "10.0.0.1 10.0.0.2")
		for _, failure := range []string{"?", ""} {
			dns.hosts["shop"] = failure
			for range 10 {
				time.Sleep(time.Minute)
				wantAddresses(t, s, "10.0.0.1 10.0.0.2")
			}
		}
	})
}

// A node may perform no lookup for hours, or the DNS server may be down. The next response can omit any
// address.
func TestOneIncompleteResponseHidesNoNode(t *testing.T) {
	for _, gap := range []string{"no lookup", "no response"} {
		synctest.Test(t, func(t *testing.T) {
			dns := &fakeDNS{hosts: map[string]string{"shop": "10.0.0.1 10.0.0.2"}}
			s := seeds(t, dns, "dns:shop")
			wantAddresses(t, s, "10.0.0.1 10.0.0.2")
			for range 3 {
				if gap == "no response" {
					dns.hosts["shop"] = "?"
					time.Sleep(30 * time.Minute)
					wantAddresses(t, s, "10.0.0.1 10.0.0.2")
				}
				time.Sleep(30 * time.Minute)
				dns.hosts["shop"] = "10.0.0.1"
				wantAddresses(t, s, "10.0.0.1 10.0.0.2")
			}
		})
	}
}

func TestStaticSeedKeepsNoOldAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dns := &fakeDNS{hosts: map[string]string{"cache": "10.0.0.1 10.0.0.2", "shop": "10.0.0.3"}}
		s := seeds(t, dns, "cache", "dns:shop")
		if shared := s.Shared(t.Context(), 0); len(shared) != 1 || len(shared[0].Others) != 2 {
			t.Errorf("Shared() = %v, want one seed with two addresses", shared)
		}
		dns.hosts["cache"] = "10.0.0.2"
		if shared := s.Shared(t.Context(), 0); len(shared) != 0 {
			t.Errorf("Shared() = %v for a name with one address, want none", shared)
		}
	})
}

func TestNumberOfAddressesIsLimited(t *testing.T) {
	testtier.Standard(t)
	synctest.Test(t, func(t *testing.T) {
		dns := &fakeDNS{hosts: make(map[string]string)}
		s := seeds(t, dns, "dns:shop")
		for second := range 30 {
			var ips []string
			for i := range 250 {
				ips = append(ips, fmt.Sprintf("10.0.%d.%d", second, i))
			}
			dns.hosts["shop"] = strings.Join(ips, " ")
			known := s.Addresses(t.Context(), 0)
			if want := min(250*(second+1), 4096); len(known) != want {
				t.Fatalf("%d addresses after %d lookups, want %d", len(known), second+1, want)
			}
			for _, ip := range ips {
				if !slices.Contains(known, ip+":6701") {
					t.Fatalf("%s from the last response is missing", ip)
				}
			}
			time.Sleep(time.Second)
		}
	})
}

func TestServiceWithoutPortHasDefaultPort(t *testing.T) {
	dns := &fakeDNS{hosts: map[string]string{"a": "10.0.0.1", "b": "10.0.0.2"},
		services: map[string][]*net.SRV{"shop": {{Target: "a."}, {Target: "b.", Port: 7000}}}}
	got := seeds(t, dns, "srv:shop").Addresses(t.Context(), 0)
	if want := []string{"a:6701", "b:7000"}; !slices.Equal(got, want) {
		t.Errorf("addresses %q, want %q", got, want)
	}
}

// SRV targets can be in different DNS zones, and one zone's server can be down.
func TestUnresolvableSRVTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dns := &fakeDNS{hosts: map[string]string{"a": "10.0.0.1", "b": "10.0.0.2"},
			services: map[string][]*net.SRV{"shop": {{Target: "a."}, {Target: "b."}}}}
		s := seeds(t, dns, "srv:shop")
		wantAddresses(t, s, "a b")
		dns.hosts["b"] = "?"
		for range 200 {
			time.Sleep(time.Second)
			wantAddresses(t, s, "a b")
		}
		dns.hosts["b"] = "" // the server responds that the host does not exist
		for range 60 {
			time.Sleep(time.Second)
			wantAddresses(t, s, "a b")
		}
		time.Sleep(time.Second)
		wantAddresses(t, s, "a")
		if err := s.Unresolved(); err == nil || !strings.Contains(err.Error(), `"srv:shop": lookup b: no such host`) {
			t.Errorf("the error does not name the member and the host: %v", err)
		}
	})
}

// A node's certificate must match its current name.
func TestServerNameOfAddressThatHasMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dns := &fakeDNS{hosts: map[string]string{"a": "10.0.0.1"},
			services: map[string][]*net.SRV{"shop": {{Target: "a."}}}}
		s := seeds(t, dns, "srv:shop")
		wantAddresses(t, s, "a")
		dns.hosts = map[string]string{"b": "10.0.0.1"}
		dns.services["shop"] = []*net.SRV{{Target: "b."}}
		wantAddresses(t, s, "a b")
		if name := s.ServerName("10.0.0.1:6701"); name != "b" {
			t.Errorf("the server name is %q, want b", name)
		}
	})
}

// cnameDNS is a fakeDNS that also returns fully qualified names.
type cnameDNS struct {
	fakeDNS
	qualified map[string]string // by short name; "?" means no response
	silent    bool              // LookupCNAME blocks until ctx is done
	queried   []string          // the hosts passed to LookupCNAME
}

func (c *cnameDNS) LookupCNAME(ctx context.Context, host string) (string, error) {
	c.queried = append(c.queried, host)
	if c.silent {
		<-ctx.Done()
		return "", ctx.Err()
	}
	if c.qualified[host] == "?" {
		return "", errNoResponse
	}
	return c.qualified[host], nil
}

func (c *cnameDNS) LookupSRV(ctx context.Context, service, proto, name string) (string, []*net.SRV, error) {
	_, targets, err := c.fakeDNS.LookupSRV(ctx, service, proto, name)
	return c.qualified[name], targets, err
}

func wantNames(t *testing.T, s *discovery.Seeds, want ...string) {
	t.Helper()
	if got := s.Names(); !slices.Equal(got, want) {
		t.Errorf("the names are %q, want %q", got, want)
	}
}

func TestNamesOfServices(t *testing.T) {
	dns := &cnameDNS{
		hosts:    map[string]string{"shop": "10.0.0.1", "pod": "10.0.0.2"},
		services: map[string][]*net.SRV{"_imdgo._tcp.shop": {{Target: "pod."}}},
		qualified: map[string]string{
			"shop":             "Shop.production.svc.cluster.local.",
			"_imdgo._tcp.shop": "_imdgo._tcp.shop.Production.svc.cluster.local.",
			"cache":            "cache.example.com.",
		}}
	s := seeds(t, dns, "srv:_imdgo._tcp.shop", "dns:shop", "dns:10.0.0.9", "cache")
	wantNames(t, s) // not known yet
	want := []string{"cache:6701", "dns:10.0.0.9:6701", "dns:shop.production.svc.cluster.local:6701",
		"srv:_imdgo._tcp.shop.production.svc.cluster.local"}
	s.Addresses(t.Context(), 0)
	wantNames(t, s, want...)
	if !slices.Equal(dns.queried, []string{"shop"}) {
		t.Errorf("qualified names of %q were looked up, want only that of shop", dns.queried)
	}

	dns.qualified["shop"], dns.hosts["shop"], dns.services = "?", "?", nil
	s.Addresses(t.Context(), 0)
	wantNames(t, s, want...)

	dns.qualified["shop"] = "green.example.com."
	s.Addresses(t.Context(), 0)
	want[2] = "dns:green.example.com:6701"
	wantNames(t, s, want...)
}

func TestNamesStayAsWrittenWithoutQualifiedNames(t *testing.T) {
	hosts := fakeDNS{hosts: map[string]string{"shop": "10.0.0.1", "pod": "10.0.0.2"},
		services: map[string][]*net.SRV{"_imdgo._tcp.shop": {{Target: "pod."}}}}
	for name, resolver := range map[string]discovery.Resolver{
		"no LookupCNAME": &hosts,
		"no response":    &cnameDNS{fakeDNS: hosts, qualified: map[string]string{"shop": "?"}},
		"empty names":    &cnameDNS{fakeDNS: hosts},
		"invalid names": &cnameDNS{fakeDNS: hosts,
			qualified: map[string]string{"shop": "a b", "_imdgo._tcp.shop": "."}},
	} {
		t.Run(name, func(t *testing.T) {
			s := seeds(t, resolver, "srv:_imdgo._tcp.shop", "dns:shop")
			s.Addresses(t.Context(), 0)
			wantNames(t, s, "dns:shop:6701", "srv:_imdgo._tcp.shop")
		})
	}
}

func TestStaticSeedsNeedNoQualifiedNames(t *testing.T) {
	dns := &cnameDNS{
		hosts:     map[string]string{"a": "10.0.0.1"},
		qualified: map[string]string{"a": "a.example.com."}}
	s := seeds(t, dns, "a", "b")
	s.Addresses(t.Context(), 0)
	s.Shared(t.Context(), 0)
	wantNames(t, s, "a:6701", "b:6701")
	if len(dns.queried) > 0 {
		t.Errorf("qualified names of %q were looked up", dns.queried)
	}
}

// The lookup of qualified names uses the same timeout as that of addresses.
func TestQualifiedNameLookupTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dns := &cnameDNS{hosts: map[string]string{"shop": "10.0.0.1"}, silent: true}
		wantAddresses(t, seeds(t, dns, "dns:shop"), "10.0.0.1")
		if took := time.Since(start); took != 2*time.Second {
			t.Errorf("lookup took %v, want 2s", took)
		}
	})
}

func TestIsLocalFollowsDNS(t *testing.T) {
	dns := &fakeDNS{hosts: map[string]string{}}
	host := machine(nil)
	host.Resolver = dns
	s := discovery.NewSeeds(host, []string{"app3:6701"})
	s.Shared(t.Context(), 0) // the only lookup of all static seeds precedes the join
	for _, tt := range []struct {
		record string
		want   bool
	}{{"", false}, {"10.0.0.2", true}, {"10.0.0.9", false}, {"127.0.0.3", true}} {
		dns.hosts["app3"] = tt.record
		if got := s.IsLocal(t.Context(), "app3:6701"); got != tt.want {
			t.Errorf("with the record %q, IsLocal = %v, want %v", tt.record, got, tt.want)
		}
	}
}

func TestBelongsToOther(t *testing.T) {
	for _, test := range []struct {
		seeds, addr, name string
		want              bool
	}{
		{"a,b", "a:6701", "b.shop:6701", true},
		{"a,b.shop", "a:6701", "b:6701", true},
		{"a,b", "b:6701", "b.shop:6701", false},
		{"a,b", "a:6701", "c.shop:6701", false},
		{"a,b", "a:6701", "b.shop:7000", false},
		{"a,b", "a:6701", "bb:6701", false},
		{"10.0.0.1,b", "10.0.0.1:6701", "b.west:6701", false}, // an IP address has no record that could be wrong
		{"b,srv:shop", "pod.shop:6701", "b.shop:6701", false}, // a node needs its address in DNS too
	} {
		got := seeds(t, nil, strings.Split(test.seeds, ",")...).BelongsToOther(test.addr, test.name)
		if got != test.want {
			t.Errorf("with the seeds %s, BelongsToOther(%s, %s) = %t, want %t", test.seeds, test.addr, test.name, got,
				test.want)
		}
	}
}

func TestKnownToDiffer(t *testing.T) {
	for _, tt := range []struct {
		a, b string
		want bool
	}{
		{"", "dns:shop:1", false},
		{"a:1 b:1", "a:1 b:1", false},
		{"a:1 b:1", "a:1", true},
		{"a:1", "a.prod:1", true},
		{"dns:shop:1", "dns:shop.prod:1", false},
		{"dns:shop:1", "dns:shop.prod:2", true},
		{"dns:shop:1", "dns:shop2:1", true},
		{"dns:shop.test:1", "dns:shop.prod:1", true},
		{"dns:shop2:1 dns:shop:1", "dns:shop.prod:1 dns:shop2.prod:1", false},
		{"srv:shop", "srv:shop.prod", false},
		{"srv:shop", "dns:shop.prod:1", true},
	} {
		a, b := strings.Fields(tt.a), strings.Fields(tt.b)
		if discovery.KnownToDiffer(a, b) != tt.want || discovery.KnownToDiffer(b, a) != tt.want {
			t.Errorf("KnownToDiffer(%q, %q) is not %v in both orders", a, b, tt.want)
		}
	}
}
