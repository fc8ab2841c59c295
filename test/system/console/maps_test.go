package console

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/manage"
)

// The table shows the ratio that "imdgo maps" prints, however old the misses are.
func TestHitRatioCoversAllReads(t *testing.T) {
	c := imdgotest.NewCluster(t, 1)
	cache := c.Node("n1").Cache
	m, err := imdgo.OpenMap[string, int](cache, "stock")
	check(t, err)
	check(t, m.Set(t.Context(), "kettle", 1))
	manager := manage.Of(cache)
	waitForSample := func(stat string, least float64) {
		imdgotest.Eventually(t, waitTimeout, func() error {
			now := manager.Now()
			for _, s := range manager.History(now.Add(-time.Minute), now, time.Second) {
				for _, point := range s.Points {
					if s.Stat == stat && point.Max >= least {
						return nil
					}
				}
			}
			return errors.New("the history has no " + stat)
		})
	}
	waitForSample("map_misses", 0)
	for range 600 {
		m.Get("mug")
	}
	waitForSample("map_misses", 1)
	c.Advance(70 * time.Second)
	for range 100 {
		m.Get("kettle")
	}
	waitForSample("map_hits", 0.1)
	p := browse(t, serveConsole(t, cache), 1280, 800)
	p.open("#maps")
	p.waitFor(`/^14.3\s%$/.test(document.querySelector('td[data-label=Hits]')?.innerText)`)
	p.waitForText("Since the members started, 14.3 % of reads were hits")
}

func TestSelectedMapIsInView(t *testing.T) {
	c := newCache(t)
	for letter := 'a'; letter <= 'z'; letter++ {
		m, err := imdgo.OpenMap[string, int](c, "map-"+string(letter))
		check(t, err)
		check(t, m.Set(t.Context(), "k", 1))
	}
	p := browse(t, serveConsole(t, c), 1280, 800)
	p.open("#maps")
	choose := func(name string) {
		t.Helper()
		p.waitFor(control(name))
		p.run(chromedp.Evaluate[chromedp.Void](control(name) + ".scrollIntoView({block: 'center'})"))
		p.click(name)
		p.waitFor(fmt.Sprintf("document.querySelector('.map h2')?.innerText === %q", name))
		p.want(inView(".map"))
	}
	for _, name := range []string{"map-z", "map-a"} {
		choose(name)
		p.want(inView("tr.selected"))
	}
	p.screenshot("state-many-maps")
	p.click("Close")
	p.run(chromedp.EmulateViewport(900, 800))
	p.waitFor("innerWidth === 900 && !document.querySelector('.map')")
	choose("map-z")
}
