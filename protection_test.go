package imdgo_test

import (
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testca"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

const secret = "5f0c7a1be29d4836a7c1f05be8d2936410fb7c2ea95d4e83b6a1c07f92e5d348"

// The user has to decide about a port that other machines can reach.
func TestOpenPortNeedsProtection(t *testing.T) {
	testtier.Standard(t)
	onAll := []imdgo.Option{imdgo.WithBindAddr(":0"), imdgo.WithAdvertiseAddr("127.0.0.1:6701")}
	network := imdgotest.NewNet()
	defer network.Close()
	for _, test := range []struct {
		name     string
		opts     []imdgo.Option
		err      string // "": New returns none
		warnings int
	}{
		{"no port", nil, "", 0},
		{"loopback", []imdgo.Option{imdgo.WithBindAddr("127.0.0.1:0")}, "", 0},
		{"loopback of IPv6", []imdgo.Option{imdgo.WithBindAddr("[::ffff:127.0.0.1]:0")}, "", 0},
		{"another network", []imdgo.Option{imdgo.WithBindAddr("n1"), imdgo.WithNetwork(network.Node("n1"))}, "", 0},
		{"all interfaces", onAll, "is open to the network: set WithSecret", 0},
		{"an empty secret", append(onAll, imdgo.WithSecret("")), "is open to the network: set WithSecret", 0},
		{"a secret", append(onAll, imdgo.WithSecret(secret)), "", 0},
		{"certificates", append(onAll, imdgo.WithTLS(testca.New("cluster").Config("127.0.0.1"))), "", 0},
		{"a safe network", append(onAll, imdgo.WithInsecure()), "", 0},
		{"a config of the original imdgo", append(onAll, &imdgo.Config{}), "", 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			var log strings.Builder
			logger := imdgo.WithLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn})))
			c, err := imdgo.New(append(test.opts[:len(test.opts):len(test.opts)], logger)...)
			if test.err == "" {
				ok(t, err)
				ok(t, c.Close())
			} else if !errors.Is(err, imdgo.ErrInvalid) || !strings.Contains(err.Error(), test.err) {
				t.Errorf("New returns %v, want %q", err, test.err)
			}
			if got := strings.Count(log.String(), "event=port_insecure"); got != test.warnings {
				t.Errorf("%d warnings, want %d:\n%s", got, test.warnings, &log)
			}
		})
	}
}

// One call of New serves on a laptop and in production. On a laptop, both variables are empty.
func TestMembersAndSecretFromTheEnvironment(t *testing.T) {
	testtier.Standard(t)
	member := freeAddr(t, "127.0.0.1")
	for _, test := range []struct {
		name, members, secret, old string
		err                        string // "": the cache works
	}{
		{name: "laptop"},
		{name: "production", members: member, secret: secret},
		{name: "change of the secret", members: member, secret: secret, old: strings.ToUpper(secret)},
		{name: "missing secret", members: member, err: "the secret is empty"},
		{name: "secret of spaces", members: member, secret: " \n", err: "the secret is empty"},
		{name: "missing members", secret: secret},
		{name: "weak secret", members: member, secret: "changeme", err: "a secret with 8 characters, 7 of " +
			"them different"},
	} {
		t.Run(test.name, func(t *testing.T) {
			cache, err := imdgo.New(
				imdgo.WithMembers(strings.Split(test.members, ",")...),
				imdgo.WithSecret(test.secret, test.old))
			if test.err != "" {
				if !errors.Is(err, imdgo.ErrInvalid) || !strings.Contains(err.Error(), test.err) {
					t.Errorf("New returns %v, want %q", err, test.err)
				}
				return
			}
			ok(t, err)
			if test.members == "" { // else the node would wait for other members
				ok(t, cache.Set("k", "v"))
			}
			ok(t, cache.Close())
		})
	}
}

func TestOptionsForProtectionContradictEachOther(t *testing.T) {
	testtier.Standard(t)
	certificates := imdgo.WithTLS(testca.New("cluster").Config("127.0.0.1"))
	for name, opts := range map[string][]imdgo.Option{
		"WithSecret and WithTLS":      {imdgo.WithSecret(secret), certificates},
		"WithTLS and WithInsecure":    {certificates, imdgo.WithInsecure()},
		"WithInsecure and WithSecret": {imdgo.WithInsecure(), imdgo.WithSecret(secret)},
	} {
		if _, err := imdgo.New(opts...); !errors.Is(err, imdgo.ErrInvalid) || !strings.Contains(err.Error(), name) {
			t.Errorf("with %s, New returns %v", name, err)
		}
	}
}
