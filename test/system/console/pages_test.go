package console

import (
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/manage"
)

var pages = []string{"overview", "members", "partitions", "maps", "maps?map=prices", "entries?map=sessions",
	"entries?map=sessions&key=s-0001", "events", "health"}

// findUnlabeled finds a control that has no accessible name.
const findUnlabeled = `[...document.querySelectorAll('button, a[href], input, select, textarea, [tabindex="0"]')]
	.find(e => e.checkVisibility() && !(e.innerText?.trim() || e.ariaLabel || e.title || e.labels?.length ||
		e.querySelector('[aria-label]')))?.outerHTML ?? ''`

// widths lists the narrowest screen of each layout in narrow.css, and a wide one. Fonts differ between
// machines, and a wide font overflows at those widths first.
var widths = []int64{2560, 1440, 1350, 1241, 1050, 1001, 761, 360}

// findOverflow finds an element that overflows the window, its section or its cell. Only the partition
// table may scroll.
const findOverflow = `[...document.querySelectorAll('html, #head, section:not(.matrix), .fold td, dialog')].find(e =>
	e.checkVisibility() && (e.scrollWidth > e.clientWidth + 1 || e.getBoundingClientRect().right > innerWidth + 1)
	)?.outerHTML.slice(0, 100).replaceAll('\n', '') ?? ''`

// checkFit checks the page for overflow at all widths.
func (p *page) checkFit(name string) {
	p.Helper()
	for _, width := range widths {
		p.run(chromedp.EmulateViewport(width, 800))
		p.waitFor(fmt.Sprint("innerWidth === ", width))
		if part, err := chromedp.Run(p.ctx, chromedp.Evaluate[string](findOverflow)); err != nil || part != "" {
			p.Errorf("%s does not fit into %d pixels: %s %v", name, width, part, err)
		}
	}
	p.screenshot(strings.NewReplacer("?", "-", "=", "-", "&", "-", "/", "-").Replace(fmt.Sprintf("%.40s", name)))
}

func TestPagesFitEveryScreen(t *testing.T) {
	long := strings.Repeat("w", 63)
	t.Run("usual", func(t *testing.T) {
		pagesFit(t, "", "recommendations_by_customer", "cache-0.cache.shop.svc.cluster.local",
			"cache-0.cache.next.svc.cluster.local", "10.12.7.101")
	})
	t.Run("long", func(t *testing.T) {
		pagesFit(t, "long-", strings.Repeat(long, 4), long+"."+long+".a", long+"."+long+".b", long[1:])
	})
}

func pagesFit(t *testing.T, kind, mapName string, hosts ...string) {
	c := imdgotest.NewCluster(t, 0, imdgotest.WithManualStart(),
		imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(64<<20), imdgo.WithMembers(hosts...)))
	for _, host := range hosts {
		c.Start(host)
	}
	c.WaitReady()
	first := c.Node(hosts[0])
	runShop(t, first)
	m, err := imdgo.OpenMap[string, string](first.Cache, mapName)
	check(t, err)
	check(t, m.Set(t.Context(), mapName, mapName))
	p := browse(t, serveConsole(t, first.Cache), 1440, 900)
	for _, name := range append(pages, "maps?map="+mapName, "entries?map="+mapName+"&key="+mapName) {
		p.open("#" + name)
		p.waitForText("safe to stop any one member", "served by "+hosts[0])
		p.waitFor(`document.querySelector('#main').innerText.length > 100 &&
			!document.querySelector('#main').innerText.includes('Loading…')`)
		if control, err := chromedp.Run(p.ctx, chromedp.Evaluate[string](findUnlabeled)); err != nil || control != "" {
			t.Errorf("on %s, a control has no name: %s %v", name, control, err)
		}
		p.checkFit(kind + name)
	}
	p.open("#members")
	p.click("Make leader")
	p.checkFit(kind + "dialog")
	p.click("Cancel")
	c.Isolate(hosts[0])
	defer c.Heal()
	p.waitForText("Writes are failing")
	for _, name := range []string{"overview", "members", "events", "health"} {
		p.open("#" + name)
		p.waitFor(fmt.Sprintf("document.querySelector('#nav [aria-current]').hash === '#%s'", name))
		p.checkFit(kind + "broken-" + name)
	}
}

func TestKeyboardReachesEverything(t *testing.T) {
	c, err := imdgo.New()
	check(t, err)
	defer c.Close()
	check(t, c.Set("greeting", "hello"))
	p := browse(t, serveConsole(t, c), 1000, 800)
	p.open("")
	p.waitForText("This is the only member")
	for i, page := range []string{"Overview", "Members", "Partitions", "Maps", "Entries", "Events", "Health"} {
		p.run(chromedp.KeyEvent(fmt.Sprint(i + 1)))
		p.waitFor(fmt.Sprintf("document.querySelector('#nav [aria-current]').innerText.startsWith(%q)", page))
	}
	p.run(chromedp.KeyEvent("5"), chromedp.KeyEvent("/"))
	p.waitFor("document.activeElement.id === 'prefix'")
	p.fill("#prefix", "gr")
	p.waitForText("1 key starts with gr")
	for range 20 { // to the first key of the list
		if at, err := chromedp.Run(p.ctx,
			chromedp.Evaluate[string]("document.activeElement.innerText ?? ''")); err != nil || at == "greeting" {
			break
		}
		p.run(chromedp.KeyEvent(kb.Tab))
	}
	p.run(chromedp.KeyEvent(kb.Enter))
	p.waitForText("hello", "Change expiry")
	p.run(chromedp.KeyEvent("\x1b"), chromedp.KeyEvent("?"))
	p.waitForText("Show these shortcuts")
	p.run(chromedp.KeyEvent("\x1b"), chromedp.KeyEvent("p"))
	p.waitForText("Resume")
	p.run(chromedp.KeyEvent("p"), chromedp.KeyEvent("1"))
	p.waitFor("document.querySelector('#band')")
	p.run(chromedp.Focus("#band"), chromedp.KeyEvent(kb.ArrowLeft))
	p.waitFor("location.hash.includes('at=')")
	p.waitForText("Back to now")
}

// Events can have arbitrary names and details.
func TestUnusualEventsAreShown(t *testing.T) {
	c, err := imdgo.New()
	check(t, err)
	defer c.Close()
	p := browse(t, serveConsole(t, c), 1440, 900)
	// Known and unknown names alternate, so the overview shows both.
	names := []string{"entry_set", "constructor", "removal_requested", "__proto__", "leadership_transferred",
		"toString", "map_cleared"}
	for _, name := range names {
		manage.Of(c).AddEvent(slog.LevelInfo, name, "a deployment", nil)
	}
	manage.Of(c).AddEvent(slog.LevelInfo, "odd", "odd details", map[string]string{
		"__proto__": "x", "constructor": "9999-99-99T", "took_ms": strings.Repeat("9", 400)})
	p.open("#overview") // shows only the latest events
	p.waitForText("a deployment")
	p.open("#events")
	p.waitForText("a deployment", "odd details", "a client set an entry", "a client removed a member")
}

// A member shares only 30 events of one name per minute.
func TestOmittedEventsAreAnnounced(t *testing.T) {
	c := newCache(t)
	check(t, c.Set("greeting", "hello"))
	api := admin.Handler(c, admin.WithoutAuth())
	for i := range 45 {
		w := httptest.NewRecorder()
		api.ServeHTTP(w, httptest.NewRequest("DELETE", fmt.Sprint("/v1/maps/~default/entries/k", i), nil))
		if w.Code != http.StatusNoContent {
			t.Fatalf("got status %d: %s", w.Code, w.Body)
		}
	}
	p := browse(t, serveConsole(t, c), 1280, 800)
	for _, name := range []string{"events", "overview"} {
		p.open("#" + name)
		p.waitFor(fmt.Sprintf("document.querySelector('#nav [aria-current]').hash === '#%s'", name))
		p.waitForText("Any more entry_deleted events until", "are only in the log of")
		p.want(`/^Any more.*k29.*k28.*k27/s.test(document.querySelector('.events').innerText)`)
		p.screenshot("state-omitted-" + name)
	}
}

func TestEmptyCluster(t *testing.T) {
	c, err := imdgo.New()
	check(t, err)
	defer c.Close()
	p := browse(t, serveConsole(t, c), 1440, 900)
	for _, name := range []string{"overview", "maps", "entries"} {
		p.open("#" + name)
		p.waitForText("Nothing is stored yet")
	}
	p.open("")
	p.waitForText(`"sessions", imdgo.TTL(30*time.Minute))`)
	p.screenshot("state-empty")
}

// The console works under a path prefix, and shows only what its options allow.
func TestReadOnlyConsoleHidesValues(t *testing.T) {
	c, err := imdgo.New()
	check(t, err)
	defer c.Close()
	check(t, c.Set("greeting", "secret"))
	p := browse(t, serveConsole(t, c, admin.ReadOnly(), admin.HideValues()), 1440, 900)
	p.open("#entries?map=~default&key=greeting")
	p.waitForText("Values are hidden on this console", "read-only")
	p.waitFor(`!/Edit|edit|Delete|New|Invalidate|secret/.test(document.querySelector('#main').innerText)`)
	p.screenshot("state-hidden")
	p.open("#maps?map=~default")
	p.waitForText("Show entries")
	p.waitFor(`!/Change|Clear|Invalidate/.test(document.querySelector('#main').innerText)`)
}
