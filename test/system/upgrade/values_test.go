package upgrade

import (
	"fmt"
	"testing"
)

// Sessions with times, addresses and enums survive a roll to the checkout and back. After each restart, every node
// reads and updates the sessions that both releases have written, and loads what the other release has loaded.
func TestEarlierReleasesKeepSessions(t *testing.T) {
	t.Parallel()
	for _, released := range earlierReleases(t) {
		t.Run(released.name, func(t *testing.T) {
			withAndWithoutDataDirs(t, func(t *testing.T, onDisk bool) {
				c := newCluster(t, 3, onDisk)
				c.run(released, c.nodes...)
				tokens := c.useSessions(nil)
				for _, n := range c.nodes {
					c.replace(older, n)
					tokens = c.useSessions(tokens)
					must(t, c.nodes[0].call("HasExactly", tokens[len(tokens)-len(c.nodes)]))
				}
				for _, n := range c.nodes {
					c.stop(n)
					c.rollBack(released, n)
					tokens = c.useSessions(tokens)
				}
				must(t, c.compare(c.nodes[0]))
				t.Logf("all %d sessions have survived", len(tokens))
			})
		})
	}
}

// useSessions adds a session on each node, in their order, and then uses all sessions on each node.
func (c *cluster) useSessions(tokens []string) []string {
	c.t.Helper()
	for _, n := range c.nodes {
		token := fmt.Sprint("token", len(tokens))
		must(c.t, n.call("LogIn", token))
		must(c.t, n.call("Load", token))
		tokens = append(tokens, token)
	}
	for _, n := range c.nodes {
		must(c.t, n.call("Visit", tokens))
		for _, token := range tokens {
			c.eventually(func() error { // a loaded value is stored in the background
				must(c.t, n.call("Load", token))
				return n.call("HasLoaded", token)
			})
		}
	}
	return tokens
}
