package console

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/manage"
)

// waitForCaption waits until the caption of a plot matches a JavaScript regular expression.
func (p *page) waitForCaption(plot, pattern string) {
	p.Helper()
	p.waitFor(fmt.Sprintf(`/^%s$/.test(document.querySelector('#plot-%s')?.previousElementSibling.innerText
		.replace(/\s+/g, ' '))`, pattern, plot))
}

// waitForLine waits until a plot has a line in its upper half. Only lines are both opaque and colored.
func (p *page) waitForLine(plot string) {
	p.Helper()
	p.waitFor(fmt.Sprintf(`(plot => {
		const copy = new OffscreenCanvas(plot.width, plot.height).getContext('2d') // repeated reads log a warning
		copy.drawImage(plot, 0, 0)
		const rgba = copy.getImageData(0, 0, plot.width, plot.height / 2).data
		return rgba.some((red, i) => i %% 4 === 0 && rgba[i + 3] > 200 && rgba[i + 2] - red > 60)
	})(document.querySelector('#plot-%s'))`, plot))
}

// repeat calls f every 10 ms until the test finishes.
func repeat(t *testing.T, f func(ctx context.Context, i int)) {
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		for i := 0; t.Context().Err() == nil; i++ {
			f(t.Context(), i)
			time.Sleep(10 * time.Millisecond)
		}
	})
}

// A time axis with seconds spans at most two minutes.
func TestRangeFitsAShortHistory(t *testing.T) {
	const showsSeconds = `/^\d\d:\d\d:\d\d$/.test(document.querySelector('.times span')?.textContent)`
	const isSelected = `document.querySelector('[aria-label="Time range"] [aria-current]') !== null`
	p := browse(t, serveConsole(t, imdgotest.NewCluster(t, 1).Node("n1").Cache), 1440, 900)
	p.open("#members")
	p.waitFor(showsSeconds + " && !(" + isSelected + ")")
	p.click("5 min")
	p.waitFor("!" + showsSeconds + " && " + isSelected)
}

// One member serves the page, another loads, and the third invalidates.
func TestOverviewPlotsLoadsAndInvalidations(t *testing.T) {
	c := imdgotest.NewCluster(t, 3)
	open := func(node string) *imdgo.Map[int, float64] {
		m, err := imdgo.OpenMap[int, float64](c.Node(node).Cache, "prices")
		check(t, err)
		return m
	}
	loading := open("n2")
	invalidating := open("n3")
	check(t, loading.Set(t.Context(), -1, 1))
	p := browse(t, serveConsole(t, c.Node("n1").Cache), 1440, 900)
	p.open("")
	p.waitForCaption("entries", "Entries 1")
	p.waitForLine("entries")
	p.waitForCaption("loads", `Loads 0\/s`)
	p.waitForCaption("load-latency", "Load latency p50 – p99 –")
	p.waitForCaption("invalidations", `Invalidations 0\/s`)

	// Errors are ignored, because the plots show whether the calls work.
	repeat(t, func(ctx context.Context, i int) {
		_, _ = loading.GetOrLoad(ctx, i, func(context.Context, int) (float64, error) {
			time.Sleep(110 * time.Millisecond)
			return 1, nil
		})
	})
	p.waitForCaption("loads", `Loads [1-9][.\d]*\/s`)
	p.waitForCaption("load-latency", `Load latency p50 1\d\d ms p99 2\d\d ms`) // the bucket from 100 to 250 ms
	p.waitForLine("loads")
	p.waitForLine("load-latency")
	p.waitForCaption("invalidations", `Invalidations 0\/s`)

	repeat(t, func(ctx context.Context, i int) { _ = invalidating.Invalidate(ctx, i) })
	p.waitForCaption("invalidations", `Invalidations [1-9][.\d]*\/s`)
	p.waitForLine("invalidations")
	// The longest caption must show both of its values.
	for _, width := range widths {
		p.run(chromedp.EmulateViewport(width, 800))
		p.waitFor(fmt.Sprint("innerWidth === ", width))
		p.waitFor(`(c => c.scrollWidth <= c.clientWidth && c.scrollHeight <= c.clientHeight
			)(document.querySelector('#plot-load-latency').previousElementSibling)`)
	}
	p.screenshot("state-loading")
}

// In a longer range, each sample covers more seconds, so the page needs other samples than those it has.
func TestZoomingWhilePaused(t *testing.T) {
	c := newCache(t)
	check(t, c.Set("greeting", "hello"))
	p := browse(t, serveConsole(t, c), 1440, 900)
	p.open("#overview?range=1h")
	p.waitForCaption("entries", "Entries 1")
	for len(manage.Of(c).History(time.Time{}, time.Now(), time.Second)[0].Points) < 4 { // enough for a line
		time.Sleep(100 * time.Millisecond)
	}
	p.click("Pause")
	p.click("5 min")
	p.waitFor(`document.querySelector('[aria-label="Time range"] [aria-current]').innerText === '5 min'`)
	p.waitForLine("entries")
	p.waitForText("Resume")
}
