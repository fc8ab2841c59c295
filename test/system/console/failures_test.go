package console

import (
	"net/http/httptest"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// A node dies, and then the leader is isolated and the quorum is lost, while a page is open.
func TestFailuresWhileThePageIsOpen(t *testing.T) {
	c := imdgotest.NewCluster(t, 3, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(64<<20)))
	runShop(t, c.Node("n1"))
	server := httptest.NewServer(admin.Handler(c.Node("n1").Cache, admin.WithoutAuth()))
	defer server.Close()
	p := browse(t, server.URL, 1440, 900)
	p.open("")
	p.waitForText("safe to stop any one member")
	check(t, c.Node("n1").Cache.Cluster().TransferLeadership(t.Context(), c.Node("n2").Cache.Stats().NodeID))
	p.waitFor(`document.querySelector('#main').innerText.match(/n2\s+Yes, if graceful\s+leader/)`)

	p.open("#health")
	p.click("Verify replicas")
	const hasVerifyTime = `/At \d\d:\d\d:\d\d: All \d+ replicas matched/.test(document.body.innerText)`
	p.waitFor(hasVerifyTime)
	p.open("#overview")

	c.Kill("n3")
	p.waitForText("Do not stop another member: n3 is unreachable", "Check the process")
	p.screenshot("state-unreachable")
	p.open("#members")
	p.screenshot("state-unreachable-members")
	p.open("#partitions")
	p.waitForText("unreachable")
	p.screenshot("state-unreachable-partitions")

	c.Isolate("n2") // the leader
	p.open("#overview")
	p.waitFor(`/Writes are blocked|Writes are failing/.test(document.body.innerText)`)
	p.waitForText("Writes are failing: 1 of 3 voters are reachable, and 2 are needed")
	p.screenshot("state-quorum")
	p.click("What to do")
	p.waitForText("Do not restart a running process", "Recover on n1")
	p.screenshot("state-quorum-health")
	p.open("#events")
	p.waitForText("writes fail")
	p.screenshot("state-quorum-events")

	p.open("#health")
	p.click("Recover on n1")
	c.Kill("n2")
	p.waitForText("Otherwise you get a split brain")
	p.fill("#word", "n1")
	p.click("Recover")
	p.waitForText("Rebuilt the cluster from the data on n1", "A member is missing")
	p.want(hasVerifyTime) // the result is about the previous cluster
	p.screenshot("state-recovered")

	server.CloseClientConnections()
	server.Close()
	p.waitForText("Lost the connection to n1")
	p.screenshot("state-lost")
}

func TestHealthIgnoresTheLagOfAnUnreachableMember(t *testing.T) {
	c := imdgotest.NewCluster(t, 3)
	cache := c.Node("n1").Cache
	p := browse(t, serveConsole(t, cache), 1440, 900)
	c.Kill("n3")
	for i := range 200 {
		check(t, cache.Set("greeting", i))
	}
	p.open("#members")
	p.waitFor(`[...document.querySelectorAll('td[data-label=Lag]')].some(cell => parseInt(cell.innerText) >= 200)`)
	p.open("#health")
	p.waitForText("n3 is unreachable", "at most 100 log entries behind, among reachable members",
		"Disk no errors, among reachable members") // a failed disk stops its member
}

// One of two members may shut down, but not crash. All pages say so.
func TestTwoMembersGetOneVerdict(t *testing.T) {
	c := imdgotest.NewCluster(t, 2)
	p := browse(t, serveConsole(t, c.Node("n1").Cache), 1280, 800)
	p.open("#members")
	p.waitForText("Stop members gracefully, one at a time")
	p.waitFor(`[...document.querySelectorAll('td.stop')].map(c => c.innerText).join() ===
		'Yes, if graceful,Yes, if graceful'`)
	p.click("Health")
	p.run(chromedp.Click(".choices label:last-child"))
	p.waitForText("Writes continue if n2 shuts down gracefully. If it crashes, writes fail")
	p.screenshot("state-two")
	p.run(chromedp.Click(".choices label:first-child"))
	p.waitForText("Writes fail if these members stop at the same time")
}

func TestSavingWithoutAQuorum(t *testing.T) {
	c := imdgotest.NewCluster(t, 3)
	m, err := imdgo.OpenMap[string, int](c.Node("n1").Cache, "stock")
	check(t, err)
	check(t, m.Set(t.Context(), "kettle", 1))
	p := browse(t, serveConsole(t, c.Node("n1").Cache), 1280, 800)
	p.open("#entries?map=stock&key=kettle")
	p.click("Edit")
	p.fill("#value", "2")
	c.Isolate("n1")
	p.waitFor(`/Writes are blocked|Writes are failing/.test(document.body.innerText)`)
	p.click("Save")
	p.waitForText("Saving… The cluster has no leader")
	p.screenshot("state-saving")
	p.waitFor(`/^Not saved.*leader/.test(document.querySelector('.entry [role=alert]').innerText)`)
	p.wantNoText("may have been applied")
	c.Heal()
	c.WaitReady()
	p.click("Save")
	p.waitForValue("2")
}

func TestFullMemory(t *testing.T) {
	c, err := imdgo.New(imdgo.WithMemoryBytes(1 << 20))
	check(t, err)
	defer c.Close()
	m, err := imdgo.OpenMap[int, []byte](c, "locks", imdgo.NoEviction)
	check(t, err)
	for i := 0; err == nil; i++ {
		err = m.Set(t.Context(), i, make([]byte, 10000))
	}
	p := browse(t, serveConsole(t, c), 1440, 900)
	p.open("")
	p.waitForText("Writes to a full map", `"locks"`)
	p.screenshot("state-full")
	p.open("#maps")
	p.screenshot("state-full-maps")
}
