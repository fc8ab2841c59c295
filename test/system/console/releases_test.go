package console

import (
	"fmt"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/manage"
)

// An operator traces a wrong value to a canary, and rolls it back.
func TestFindingTheReleaseBehindAValue(t *testing.T) {
	c := imdgotest.NewCluster(t, 3, imdgotest.WithManualStart())
	n1 := c.Start("n1").Cache
	c.Start("n2")
	canary := c.Start("n3", imdgo.WithDefaultTTL(time.Hour)).Cache // the default TTL is part of a release
	c.WaitReady()
	tags := imdgo.TagsFunc(func(string, int) []string { return []string{"drinks", "sale"} })
	prices, err := imdgo.OpenMap[string, int](canary, "prices", tags)
	check(t, err)
	check(t, prices.Set(t.Context(), "tea", 3))
	c.Advance(20 * time.Minute)
	p := browse(t, serveConsole(t, n1), 1280, 800)
	p.open("#entries?map=prices&key=tea")
	p.waitForText("Age 20 min Tags 2")
	p.screenshot("state-age")

	p.open("#members")
	p.waitFor(`(r => r.length === 3 && r[0] === r[1] && r[0] !== r[2])(
		document.querySelector('tbody').innerText.match(/release [0-9a-f]{8}/g))`)
	release := manage.Of(n1).Releases()[canary.Stats().NodeID]
	p.want(fmt.Sprintf("%s.includes(%q)", rowOf("n3"), "release "+release))
	p.screenshot("state-releases")

	p.waitFor("performance.now() > 3000") // a release that runs for less than two seconds can go unnoticed
	c.Stop("n3")
	p.open("#events")
	p.waitForText("n1 reloads older values, because release " + release + " has ended")
	p.screenshot("state-release-ended")
}
