package console

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// rowOf returns an expression for the text of the table row that starts with first, with single spaces.
func rowOf(first string) string {
	return fmt.Sprintf(`([...document.querySelectorAll('tbody tr')].map(r => r.innerText.trim().replace(/\s+/g, ' '))
		.find(text => text.startsWith(%q)) ?? '')`, first+" ")
}

// startPartitioned starts a cluster that n1 leads, with entries in all partitions.
func startPartitioned(t *testing.T, members int, opts ...imdgotest.Option) *imdgotest.Cluster {
	t.Helper()
	c := imdgotest.NewCluster(t, members, opts...)
	n1 := c.Node("n1").Cache
	check(t, n1.Cluster().TransferLeadership(t.Context(), "n1"))
	m, err := imdgo.OpenPartitionedMap[string, product](n1, "catalog")
	check(t, err)
	all := make(map[string]product)
	for i := range 300 {
		all[fmt.Sprint("p-", i)] = product{}
	}
	check(t, m.SetMany(t.Context(), all))
	return c
}

// waitForEntries waits until the Partitions page counts entries in every partition.
func (p *page) waitForEntries() {
	p.Helper()
	p.waitFor(`(rows => rows.length === 8 && rows.every(r => r.cells[r.cells.length - 2].innerText > 0))(
		[...document.querySelectorAll('tbody tr')])`)
}

func TestTransferAwayFromAFormerLeader(t *testing.T) {
	c := imdgotest.NewCluster(t, 3)
	cluster := c.Node("n1").Cache.Cluster()
	check(t, cluster.TransferLeadership(t.Context(), "n1"))
	p := browse(t, serveConsole(t, c.Node("n1").Cache), 1440, 900)
	p.open("#members")
	p.waitFor(rowOf("n1") + ".includes('Transfer')")
	p.click("Transfer")
	p.waitForText("Transfer leadership away from n1?")
	check(t, cluster.TransferLeadership(t.Context(), "n2"))
	p.click("Transfer")
	p.waitForText("is not the leader")
	if leader := c.Leader().Name; leader != "n2" {
		t.Errorf("%s leads, want n2", leader)
	}
	p.open("#events")
	p.waitForText("failed to transfer leadership to another member")
	p.wantNoText("transferred leadership")
}

func TestRemovingTheLastReplica(t *testing.T) {
	c := startPartitioned(t, 3, imdgotest.WithDataDirs(t.TempDir()),
		imdgotest.WithCacheOptions(imdgo.WithReplicationFactor(1)))
	n1 := c.Node("n1").Cache
	p := browse(t, serveConsole(t, n1), 1440, 900)
	p.open("#partitions")
	p.waitForEntries()
	p.waitForText("If a member crashes, its partitions are unavailable until it is back")
	var held []string
	for _, part := range n1.Cluster().Partitions() {
		if slices.Contains(part.Replicas, c.Node("n3").Cache.Stats().NodeID) {
			held = append(held, fmt.Sprint(part.ID))
		}
	}
	c.Kill("n3")
	p.waitFor("/unreachable 0 of 1 replicas unknown/.test(" + rowOf(held[0]) + ")")
	p.screenshot("state-last-replica")
	p.open("#members")
	p.click("Remove")
	p.waitForText("Partitions " + strings.Join(held, ", ") + " cannot be restored without n3")
	p.screenshot("dialog-remove")
}

func TestTwoMembersWithDataDirectories(t *testing.T) {
	c := imdgotest.NewCluster(t, 2, imdgotest.WithDataDirs(t.TempDir()))
	p := browse(t, serveConsole(t, c.Node("n1").Cache), 1440, 900)
	p.open("#health")
	p.waitFor(`/do not stop (n1 or n2|n2 or n1)/.test(document.body.innerText)`)
	p.waitFor(`document.querySelectorAll('.choices input').length === 2 &&
		!document.querySelectorAll('.choices input').forEach(box => box.click())`)
	p.waitForText("The entries stay in the data directories")
}

func TestOneOfThreeMembersHasStarted(t *testing.T) {
	c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart())
	p := browse(t, serveConsole(t, c.Start("n1").Cache), 1440, 900)
	for _, test := range []struct{ page, text string }{
		{"overview", "This member has no leader, so it cannot tell"},
		{"members", "has not joined a cluster yet"},
		{"partitions", "it does not know the partitions"},
		{"health", "Quorum unknown without a leader"},
	} {
		p.open("#" + test.page)
		p.waitForText(test.text)
		p.want(`!/is ready|0 of 0/.test(document.body.innerText) && !document.querySelector('[aria-label=passed]')`)
		p.screenshot("state-alone-" + test.page)
	}
}

func TestEventsBlameOnlyTheSilentMember(t *testing.T) {
	c := startPartitioned(t, 3)
	p := browse(t, serveConsole(t, c.Node("n2").Cache), 1440, 900)
	p.open("#events")
	c.Isolate("n1")
	const subjects = `[...document.querySelectorAll('.events li')]
		.filter(e => e.querySelector('code')?.innerText === 'member_unreachable')
		.map(e => e.querySelector('b').innerText)`
	p.waitFor(subjects + ".includes('n1')")
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	for e := range c.Node("n1").Cache.Cluster().Events(ctx, 0) {
		if e.Name == "quorum_lost" { // by now, n1 could have blamed the others
			break
		}
	}
	c.Heal()
	p.waitForText("n1 is reachable again", "n1 lost the quorum") // the events of n1 have arrived
	p.want(subjects + ".every(name => name === 'n1')")
}

func TestEachMemberHasItsOwnMemoryLimit(t *testing.T) {
	c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart())
	c.Start("n1", imdgo.WithMemoryBytes(64<<20))
	c.Start("n2", imdgo.WithMemoryBytes(64<<20))
	c.Start("n3", imdgo.WithMemoryBytes(16<<20))
	c.WaitReady()
	p := browse(t, serveConsole(t, c.Node("n1").Cache), 1440, 900)
	p.open("#members")
	limitOf := func(name string) string { return "Number(" + rowOf(name) + `.match(/ of ([\d.]+) MiB/)?.[1])` }
	p.waitFor(limitOf("n3") + " === 16 && " + limitOf("n1") + " > 16")
	for _, n := range c.Nodes() {
		p.waitFor(fmt.Sprintf("Math.abs(%s - %d / 2 ** 20) < 0.1", limitOf(n.Name), n.Cache.Stats().BudgetBytes))
	}
	p.screenshot("state-budgets")
}

func TestPartitionsWithoutAQuorum(t *testing.T) {
	c := startPartitioned(t, 3, imdgotest.WithDataDirs(t.TempDir()))
	p := browse(t, serveConsole(t, c.Node("n1").Cache), 1440, 900)
	p.open("#partitions")
	p.waitForEntries()
	c.Kill("n2")
	c.Kill("n3")
	p.waitForText("The cluster has no leader")
	// Each partition shows both holders, and either its entries or that their number is unknown.
	p.waitFor(`[...document.querySelectorAll('tbody tr')].every(r => {
		const text = r.innerText.replace(/none/g, '').replace(/\s+/g, ' ')
		return /^\d (replica unreachable 1 of 2 replicas [1-9]|unreachable unreachable 0 of 2 replicas [u1-9])/
			.test(text)
	})`)
	p.screenshot("state-no-quorum-partitions")
}

func TestRolesShowThatAMemberHasLeft(t *testing.T) {
	c := imdgotest.NewCluster(t, 3)
	check(t, c.Node("n1").Cache.Cluster().TransferLeadership(t.Context(), "n1"))
	p := browse(t, serveConsole(t, c.Node("n1").Cache), 1440, 900)
	p.open("#members?range=5m")
	const roles = `[...[...document.querySelectorAll('.bands > b')].find(b => b.innerText === 'n3')
		?.nextSibling.querySelectorAll('[title]') ?? []].map(span => span.title).join()`
	p.waitFor(roles + ".endsWith('follower')")
	c.Stop("n3")
	p.waitFor(roles + ".endsWith('follower,left')")
	c.Start("n3")
	p.waitFor(roles + ".endsWith('follower,left,follower')")
	p.open("#members")
	p.screenshot("state-left")
}
