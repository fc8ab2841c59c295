package imdgo_test

import (
	"crypto/tls"
	"errors"
	"log"
	"os"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/testutil/testca"
	"github.com/inelpandzic/imdgo/internal/testutil/testtier"
)

// The developer's own secret must not reach the tests and examples of this package.
func init() {
	if err := os.Unsetenv("IMDGO_SECRET"); err != nil {
		log.Fatal(err)
	}
}

const secret = "5f0c7a1be29d4836a7c1f05be8d2936410fb7c2ea95d4e83b6a1c07f92e5d348"

// A securityCase is a call of New with a value of IMDGO_SECRET.
type securityCase struct {
	name     string
	opts     []imdgo.Option
	variable string
	err      string // a part of the ErrInvalid; "": New returns no error
}

// weakSecret makes New fail if it reads IMDGO_SECRET.
const weakSecret = "hunter2"

func checkSecurity(t *testing.T, tests []securityCase) {
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Setenv("IMDGO_SECRET", test.variable)
			c, err := imdgo.New(test.opts...)
			if err == nil {
				ok(t, c.Close())
			}
			if test.err == "" {
				ok(t, err)
			} else if !errors.Is(err, imdgo.ErrInvalid) || !strings.Contains(err.Error(), test.err) {
				t.Errorf("New returns %v, want %q", err, test.err)
			}
		})
	}
}

func options(opts ...imdgo.Option) []imdgo.Option { return opts }

// A port that other machines can reach requires a secret, or an explicit choice of security.
func TestOpenPortRequiresSecretOrSecurityOption(t *testing.T) {
	testtier.Standard(t)
	addr := freeAddr(t, "127.0.0.1")
	onAll := options(imdgo.WithBindAddr(":0"), imdgo.WithAdvertiseAddr(addr))
	original := &imdgo.Config{Members: []string{addr}}
	const open = "is open to the network: set IMDGO_SECRET or WithSecret"
	checkSecurity(t, []securityCase{
		{"loopback", options(imdgo.WithBindAddr("127.0.0.1:0")), "", ""},
		{"loopback of IPv6", options(imdgo.WithBindAddr("[::ffff:127.0.0.1]:0")), "", ""},
		{"localhost", options(imdgo.WithMembers("localhost:" + portOf(t, addr))), "", ""},
		{"a client", options(original, imdgo.WithClientMode()), "", ""},
		{"all interfaces", onAll, "", open},
		{"an empty secret", append(onAll, imdgo.WithSecret("")), secret, "open to the network: set WithSecret"},
		{"a secret", append(onAll, imdgo.WithSecret(secret)), weakSecret, ""},
		{"certificates", append(onAll, imdgo.WithTLS(testca.New("cluster").Config("127.0.0.1"))), weakSecret, ""},
		{"a safe network", append(onAll, imdgo.WithInsecure()), weakSecret, ""},
		{"a config of the original imdgo", append(onAll, original), " \n", open},
		{"a config without members", append(onAll, &imdgo.Config{}), "", open},
		{"the variable", append(onAll, original), secret, ""},
	})
}

func TestWhenSecretComesFromTheEnvironment(t *testing.T) {
	network := imdgotest.NewNet()
	defer network.Close()
	members := imdgo.WithMembers(freeAddr(t, "127.0.0.1"))
	const isRead = "IMDGO_SECRET: secret must have at least 32 characters"
	checkSecurity(t, []securityCase{
		{"a local cache", nil, weakSecret, ""},
		{"the README on a laptop", options(imdgo.WithMembers(""), imdgo.WithSecret("")), weakSecret, ""},
		{"a test network", options(imdgo.WithMembers("n1"), imdgo.WithBindAddr("n1"),
			imdgo.WithNetwork(network.Node("n1"))), weakSecret, ""},
		{"members on loopback", options(members), weakSecret, isRead},
		{"a port on loopback", options(imdgo.WithBindAddr("127.0.0.1:0")), weakSecret, isRead},
		{"a client", options(members, imdgo.WithClientMode()), weakSecret, isRead},
		{"an empty option", options(members, imdgo.WithSecret("")), secret, "the secret is empty"},
	})
}

// After a misspelled variable, each instance would run alone, and serve values that the others have invalidated.
func TestSecretRequiresMembers(t *testing.T) {
	testtier.Standard(t)
	withSecret := imdgo.WithSecret(secret)
	port := imdgo.WithBindAddr("127.0.0.1:0")
	certificates := imdgo.WithTLS(testca.New("cluster").Config("127.0.0.1"))
	const alone = " is set, but the list of members is empty: check"
	checkSecurity(t, []securityCase{
		{"an empty list", options(imdgo.WithMembers(""), withSecret), "", "WithSecret" + alone},
		{"an empty list and a port", options(imdgo.WithMembers(""), port, withSecret), "", "WithSecret" + alone},
		{"no list", options(withSecret), "", "WithSecret" + alone},
		{"certificates", options(imdgo.WithMembers(""), certificates), "", "WithTLS" + alone},
		{"the variable", options(imdgo.WithMembers("")), secret, "IMDGO_SECRET" + alone},
		{"an empty list in a config", options(&imdgo.Config{Members: []string{""}}), secret, "IMDGO_SECRET" + alone},
		{"a nil list in a config", options(&imdgo.Config{}), secret, "IMDGO_SECRET" + alone},
		{"a nil list in a config, and a port", options(&imdgo.Config{}, port), secret, "IMDGO_SECRET" + alone},
		{"the first instance, which others list", options(port, withSecret), "", ""},
		{"no security", options(imdgo.WithMembers(""), imdgo.WithInsecure()), secret, ""},
	})
}

func TestPlaceholderIsOnlyAnOldSecret(t *testing.T) {
	testtier.Standard(t)
	port := imdgo.WithBindAddr("127.0.0.1:0")
	const long = "${SECRET_OF_THE_CACHE_IN_PRODUCTION}"
	const guessable = "the secret is a placeholder"
	checkSecurity(t, []securityCase{
		{"too short anyway", options(port, imdgo.WithSecret("${CACHE_SECRET}")), "", guessable},
		{"the first", options(port, imdgo.WithSecret(long+"\n", secret)), "", guessable},
		{"after an empty one", options(port, imdgo.WithSecret("", long)), "", guessable},
		{"the variable", options(port), long, "IMDGO_SECRET: " + guessable},
		{"the old one", options(port, imdgo.WithSecret(secret, long)), "", ""},
		{"a password that starts like one", options(port, imdgo.WithSecret("${"+secret)), "", ""},
	})
}

// A program that never calls WaitReady learns from New that the cluster rejects it, before a rolling restart has
// stopped the instances that hold the entries.
func TestSecretFromTheEnvironmentMustMatchTheCluster(t *testing.T) {
	testtier.Standard(t)
	t.Setenv("IMDGO_SECRET", secret+"\r\n")
	for _, test := range []struct {
		name    string
		running imdgo.Option
		err     string // "": the instance joins
	}{
		{"the same secret", imdgo.WithSecret(secret), ""},
		{"another secret", imdgo.WithSecret(strings.ToUpper(secret)), "no secret in common"},
		{"no secret", imdgo.WithInsecure(), "only one of the two nodes uses TLS"},
	} {
		t.Run(test.name, func(t *testing.T) {
			first := startWith(t, imdgo.WithBindAddr("127.0.0.1:0"), test.running)
			ok(t, first.Set("k", "v"))
			member, _, _ := strings.Cut(first.Stats().NodeID, "/")
			c, err := imdgo.New(&imdgo.Config{Members: []string{member}}, imdgo.WithBindAddr("127.0.0.1:0"))
			if test.err != "" {
				if !errors.Is(err, imdgo.ErrRejected) || !strings.Contains(err.Error(), test.err) {
					t.Errorf("New returns %v, want %q", err, test.err)
				}
				return
			}
			ok(t, err)
			defer c.Close()
			ok(t, c.WaitReady(ctx))
			if _, found := c.Get("k"); !found {
				t.Error("the instance lacks the cluster's entry")
			}
		})
	}
}

// One listed address that has passed to another deployment does not keep the other instances from starting.
func TestSecretFromTheEnvironmentSurvivesAStranger(t *testing.T) {
	testtier.Long(t)
	t.Setenv("IMDGO_SECRET", secret)
	stranger := startWith(t, imdgo.WithBindAddr("127.0.0.1:0"), imdgo.WithInsecure())
	taken, _, _ := strings.Cut(stranger.Stats().NodeID, "/")
	a := freeAddr(t, "127.0.0.1")
	b := freeAddr(t, "127.0.0.1")
	members := imdgo.WithMembers(a, b, taken)
	startWith(t, members, imdgo.WithBindAddr(a))
	startWith(t, members, imdgo.WithBindAddr(b))
	ok(t, startWith(t, members, imdgo.WithClientMode()).Delete("k"))
}

// The same call of New works in development, where both variables are empty, and in production.
func TestMembersAndSecretFromTheEnvironment(t *testing.T) {
	testtier.Standard(t)
	member := freeAddr(t, "127.0.0.1")
	for _, test := range []struct {
		name, members, secret, old string
		err                        string // "": the cache works
	}{
		{name: "laptop"},
		{name: "production", members: member, secret: secret},
		{name: "secret rotation", members: member, secret: secret, old: strings.ToUpper(secret)},
		{name: "missing secret", members: member, err: "the secret is empty"},
		{name: "secret of spaces", members: member, secret: " \n", err: "the secret is empty"},
		{name: "missing members", secret: secret, err: "the list of members is empty"},
		{name: "weak secret", members: member, secret: "changeme", err: "secret must have at least 32 characters, " +
			"including 8 distinct ones (got 8 and 7)"},
	} {
		t.Run(test.name, func(t *testing.T) {
			cache, err := imdgo.New(
				imdgo.WithMembers(test.members),
				imdgo.WithSecret(test.secret, test.old))
			if test.err != "" {
				if !errors.Is(err, imdgo.ErrInvalid) || !strings.Contains(err.Error(), test.err) {
					t.Errorf("New returns %v, want %q", err, test.err)
				}
				return
			}
			ok(t, err)
			if test.members == "" { // otherwise the node would wait for other members
				ok(t, cache.Set("k", "v"))
			}
			ok(t, cache.Close())
		})
	}
}

func TestSecurityOptionsAreMutuallyExclusive(t *testing.T) {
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

// New rejects a TLS configuration with which the nodes could not verify each other, and says what to
// change.
func TestNewRejectsInvalidTLS(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	if _, err := imdgo.New(imdgo.WithTLS(nil)); !errors.Is(err, imdgo.ErrInvalid) {
		t.Errorf("a nil configuration: %v", err)
	}
	ca := testca.New("cluster")
	for name, test := range map[string]struct {
		change func(*tls.Config)
		quote  string
	}{
		"no CA":          {func(c *tls.Config) { c.RootCAs = nil }, "set RootCAs"},
		"no certificate": {func(c *tls.Config) { c.Certificates = nil }, "set Certificates"},
		"no client certificate": {func(c *tls.Config) { c.Certificates, c.GetCertificate = nil, certificate },
			"set GetClientCertificate"},
		"no check": {func(c *tls.Config) { c.InsecureSkipVerify = true }, "InsecureSkipVerify"},
		"TLS 1.2":  {func(c *tls.Config) { c.MaxVersion = tls.VersionTLS12 }, "MaxVersion TLS 1.2"},
	} {
		c := ca.Config("127.0.0.1")
		test.change(c)
		_, err := imdgo.New(imdgo.WithBindAddr("127.0.0.1:0"), imdgo.WithTLS(c))
		if !errors.Is(err, imdgo.ErrInvalid) || !strings.Contains(err.Error(), test.quote) {
			t.Errorf("%s: got error %v, want ErrInvalid that names %s", name, err, test.quote)
		}
	}
}

func certificate(*tls.ClientHelloInfo) (*tls.Certificate, error) { return nil, errors.New("unused") }

// certificateFiles returns a new directory with a CA certificate and a node's certificate and key, for
// examples.
func certificateFiles() string {
	dir, err := os.MkdirTemp("", "imdgo-certificates-")
	if err != nil {
		log.Fatal(err)
	}
	testca.New("cluster").WriteFiles(dir, "127.0.0.1")
	return dir
}
