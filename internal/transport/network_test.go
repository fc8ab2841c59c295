package transport_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"syscall"
	"testing"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// An errnoNetwork fails each dial as package net does.
type errnoNetwork struct {
	transport.Network
	errno syscall.Errno
}

func (n errnoNetwork) Dial(context.Context, string) (net.Conn, error) {
	return nil, &net.OpError{Op: "dial", Net: "tcp", Err: os.NewSyscallError("connect", n.errno)}
}

func TestDialClassifiesRefusedConnections(t *testing.T) {
	closed, addr := open(t, transport.Config{})
	if err := closed.Close(); err != nil {
		t.Fatal(err)
	}
	for name, test := range map[string]struct {
		network transport.Network
		want    bool
	}{
		"this system":          {transport.TCP{}, true},
		"Unix":                 {errnoNetwork{errno: syscall.ECONNREFUSED}, true},
		"Windows":              {errnoNetwork{errno: 10061}, true},
		"a timeout on Windows": {errnoNetwork{errno: 10060}, false},
		"an unreachable host":  {errnoNetwork{errno: syscall.EHOSTUNREACH}, false},
	} {
		p := openDialer(t, transport.Config{Network: test.network})
		_, _, err := p.Dial(testContext(t), addr, transport.PurposeRPC, bob)
		if got := errors.Is(err, transport.ErrRefused); got != test.want {
			t.Errorf("%s: errors.Is(%v, ErrRefused) = %t, want %t", name, err, got, test.want)
		}
	}
}

// A host that refuses connections counts as stopped, and its peer may then continue alone.
func TestRefusalOfTheDNSServerIsNotTheHosts(t *testing.T) {
	network := transport.ResolvingNetwork{
		Network: transport.TCP{},
		Lookup:  func(context.Context, string) ([]netip.Addr, error) { return nil, syscall.ECONNREFUSED },
	}
	_, err := network.Dial(t.Context(), "host:6701")
	if !errors.As(err, new(*net.DNSError)) || errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("got %#v, want a DNS error that is no refusal", err)
	}
}
