package upgrade

import (
	"errors"
	"math/rand/v2"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"
)

// baseline returns the releases that .ci/baseline names, oldest first. Each is built only once.
var baseline = sync.OnceValues(func() (releases []release, err error) {
	refs, err := run(root, "bash", ".ci/baseline")
	if err != nil {
		return nil, err
	}
	for ref := range strings.FieldsSeq(refs) {
		releases = append(releases, build(ref, func() (string, error) { return export(ref) }))
	}
	return releases, nil
})

// earlierReleases returns the first release and the last. It skips t without the Git history.
func earlierReleases(t *testing.T) []release {
	t.Helper()
	const noHistory = 3
	releases, err := baseline()
	exit, hasExited := errors.AsType[*exec.ExitError](err)
	if hasExited && exit.ExitCode() == noHistory {
		t.Skip(err)
	}
	must(t, err)
	for _, r := range append([]release{older}, releases...) {
		_, err := r.program() // a later build would starve a running cluster
		must(t, err)
	}
	return releases
}

// rollTo restarts all nodes with a release, and checks after each one that no acknowledged write is missing.
func (c *cluster) rollTo(r release, start func(release, ...*node)) {
	c.t.Helper()
	random := rand.New(rand.NewPCG(uint64(len(c.written())), 0))
	c.roll(random, start, r, func(_, _ []*node) {})
	c.t.Logf("rolled to %s %s with %d acknowledged keys", r.name, r.flags, len(c.written()))
}

// A cluster with a secret rolls from the last release to the checkout, and back. So it does from the first release,
// because users may skip releases.
func TestEarlierReleases(t *testing.T) {
	t.Parallel()
	secured := func(r release) release { return r.with("-security", "secret").withVariable() }
	for _, released := range earlierReleases(t) {
		t.Run(released.name, func(t *testing.T) {
			withAndWithoutDataDirs(t, func(t *testing.T, onDisk bool) {
				c := newCluster(t, 3, onDisk)
				c.run(secured(released), c.nodes...)
				c.expectEvent("port_secured")
				c.fill(c.nodes[0], 50)
				c.load()
				c.rollTo(secured(older), c.run)
				c.rollTo(secured(released), c.rollBack)
			})
		})
	}
}

// A canary ends while a member of an earlier release runs, which must apply its gap and the record of releases. The
// cluster is then rolled back, so that release also reads both from a snapshot or from its disk.
func TestEarlierReleaseAppliesEndOfCanary(t *testing.T) {
	t.Parallel()
	canary := older
	canary.label = "canary"
	for _, released := range earlierReleases(t) {
		t.Run(released.name, func(t *testing.T) {
			withAndWithoutDataDirs(t, func(t *testing.T, onDisk bool) {
				c := newCluster(t, 3, onDisk)
				c.start(released, c.nodes[0])
				c.start(canary, c.nodes[1])
				c.run(older, c.nodes[2])
				must(t, c.nodes[1].call("Ready", waitTimeout))
				c.eventually(func() error { return c.nodes[2].call("Lead", true) })
				c.fill(c.nodes[2], 20)
				time.Sleep(3 * time.Second) // a release that runs for less may go unnoticed
				c.replace(older, c.nodes[1])
				c.eventually(func() error {
					if !strings.Contains(c.log.String(), "event=release_ended") {
						return errors.New("no node has logged release_ended")
					}
					return nil
				})
				c.check(c.nodes[0])
				c.load()
				c.rollTo(released, c.rollBack)
			})
		})
	}
}

// The remaining tests follow the changelog's steps for a program that passes only Config.Members. The first release
// leaves its port open, and ignores IMDGO_SECRET.

// original returns r as such a program, with a security option: none, insecure or secret.
func original(r release, security string) release { return r.with("-original", "-security", security) }

// startOriginal starts a cluster without data directories, on separate hosts if possible, and writes to it.
func startOriginal(t *testing.T, r release) *cluster {
	c := newCluster(t, 3, false)
	if err := c.separateHosts(); err != nil {
		t.Logf("no port is exposed, because all nodes share the loopback interface: %v", err)
	}
	c.run(r, c.nodes...)
	c.fill(c.nodes[0], 50)
	return c
}

// A rolling restart cannot add a secret, and would end with an empty cluster. The first new instance fails instead, so
// the rollout stops, and its rollback finds all entries.
func TestEarlierReleaseSurvivesRollThatAddsSecret(t *testing.T) {
	t.Parallel()
	first := original(earlierReleases(t)[0], "none")
	unchanged := original(older, "none")
	c := startOriginal(t, first)
	n := c.nodes[0]
	c.stop(n)
	t.Run("without the variable", func(t *testing.T) {
		if c.hosts == nil {
			t.Skip("an exposed port needs a network namespace: run as root")
		}
		if !c.failsToStart(unchanged, n, "is open to the network") {
			t.Error("New did not refuse to open an unprotected port")
		}
	})
	if !c.failsToStart(unchanged.withVariable(), n, "stop the rolling restart") {
		t.Error("New did not report that the running instances reject the secret")
	}
	c.run(first, n)
	c.check(n)
}

// Data directories carry the entries through the full restart that adds the secret.
func TestEarlierReleaseGainsSecret(t *testing.T) {
	t.Parallel()
	first := earlierReleases(t)[0]
	c := startOriginal(t, original(first, "none"))

	c.addDataDirs()
	stopLoad := c.load()
	c.rollTo(original(older, "insecure"), c.run)
	stopLoad()

	for _, n := range c.nodes {
		c.stop(n)
	}
	c.run(original(older, "none").withVariable(), c.nodes...)
	c.expectEvent("port_secured")
	c.check(c.nodes[0])

	c.load()
	c.rollTo(original(first, "secret").withVariable(), c.rollBack)
}

// Even without data directories, a rollback keeps the entries if its build passes the variable to WithSecret.
func TestEarlierReleaseTakesSecretAsOption(t *testing.T) {
	t.Parallel()
	first := earlierReleases(t)[0]
	c := startOriginal(t, original(older, "none").withVariable())
	c.load()
	c.rollTo(original(first, "secret").withVariable(), c.rollBack)
}

// With WithInsecure, the cluster stays unprotected, and rolls in both directions.
func TestEarlierReleaseStaysUnprotected(t *testing.T) {
	t.Parallel()
	first := original(earlierReleases(t)[0], "none")
	c := startOriginal(t, first)
	c.load()
	c.rollTo(original(older, "insecure"), c.run)
	c.rollTo(first, c.rollBack)
}
