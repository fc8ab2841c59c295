package process

import (
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo/internal/testutil/testnet"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

const secret = "the secret of the tests, which protects nothing"

// The addresses of two hosts, which exist only in network namespaces.
const (
	memberHost = "192.0.2.1"
	otherHost  = "192.0.2.2"
)

// newHosts returns a function that starts a process on a host, with a value of IMDGO_SECRET.
func newHosts(t *testing.T) func(host, secret string) *process {
	network := new(testnet.Network)
	t.Cleanup(func() {
		if err := network.Close(); err != nil {
			t.Error(err)
		}
	})
	if err := network.Check(netip.MustParseAddr(memberHost)); err != nil {
		t.Skipf("this test needs network namespaces: %v", err)
	}
	c := &cluster{t: t}
	t.Cleanup(c.stop)
	return func(host, secret string) *process {
		p := &process{cluster: c, addr: host, secret: secret}
		c.members = append(c.members, p)
		p.spawn(func(cmd *exec.Cmd) error { return network.Start(netip.MustParseAddr(host), cmd) })
		return p
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got the error %v, want %q", err, text)
	}
}

func TestConfigOpensNoUnprotectedPort(t *testing.T) {
	testtier.Standard(t)
	t.Parallel()
	spawn := newHosts(t)
	err := spawn(memberHost, "").try("StartWithConfig", []string{memberHost}, nil)
	wantError(t, err, "192.0.2.1:6701 is open to the network: set IMDGO_SECRET")
}

func TestSecretFromTheEnvironmentProtectsThePort(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	spawn := newHosts(t)
	member := spawn(memberHost, secret)
	member.call("StartWithConfig", []string{memberHost}, nil)
	member.cluster.waitReady(member)
	member.call("Set", Entry{Key: "k", Value: "v"}, nil)

	wantError(t, spawn(otherHost, "").try("DeleteAsClient", memberHost, nil), "only one of the two nodes uses TLS")
	wantError(t, spawn(otherHost, "not "+secret).try("DeleteAsClient", memberHost, nil), "no secret in common")
	if member.get("k") != "v" {
		t.Fatal("a client without the secret has deleted the entry")
	}
	spawn(otherHost, secret).call("DeleteAsClient", memberHost, nil)
	member.cluster.eventually("a client with the secret has deleted the entry", func() bool {
		return member.get("k") == ""
	})
}

// A node with a data directory waits for its leader before it polls the others. New must still notice the rejection.
func TestRollingRestartCannotAddASecret(t *testing.T) {
	testtier.Long(t)
	t.Parallel()
	c := &cluster{t: t, disk: true, dir: t.TempDir()}
	t.Cleanup(c.stop)
	nodes := c.add(3)
	c.start(nodes...)
	nodes[0].call("Set", Entry{Key: "k", Value: "v"}, nil)
	nodes[0].close()
	nodes[0].secret = secret
	wantError(t, nodes[0].launch(), "stop the rolling restart")

	for _, p := range nodes {
		p.kill()
		p.secret = secret
	}
	c.start(nodes...)
	if got := nodes[0].get("k"); got != "v" {
		t.Errorf("after a full restart, the entry is %q", got)
	}
}
