// Package console tests the web console in a browser.
package console

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
	"github.com/inelpandzic/imdgo/internal/testutil/testproxy"
)

// waitTimeout is how long the page may take to show a change.
const waitTimeout = time.Minute

// page is a browser tab. The test fails if the page logs an error, or sends a request to another host.
type page struct {
	testing.TB
	ctx  context.Context
	base string
}

// browse starts a browser with a blank page of the given size.
func browse(t testing.TB, base string, width, height int64) *page {
	t.Helper()
	path, err := exec.LookPath("chromium")
	if err != nil && os.Getenv("CI") != "" {
		t.Fatal(err)
	}
	if err != nil {
		t.Skip("there is no chromium: install Debian's package")
	}
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(path), chromedp.NoSandbox)
	allocator, stop := chromedp.NewExecAllocator(t.Context(), options...)
	t.Cleanup(stop)
	ctx, cancel := chromedp.NewContext(allocator)
	t.Cleanup(cancel)
	p := &page{TB: t, ctx: ctx, base: base}
	// This starts the browser, which runs until ctx is done.
	check(t, chromedp.Do(ctx, chromedp.EmulateViewport(width, height)))
	check(t, chromedp.Listen(ctx, p.listen))
	return p
}

func (p *page) origin() string { return strings.Join(strings.Split(p.base, "/")[:3], "/") + "/" }

func (p *page) listen(event any) {
	switch e := event.(type) {
	case *network.EventRequestWillBeSent:
		if url := e.Request.URL; !strings.HasPrefix(url, p.origin()) && !strings.HasPrefix(url, "data:") &&
			!strings.HasPrefix(url, "blob:"+p.base) {
			p.Errorf("the page has sent a request to %s", url)
		}
	case *runtime.EventExceptionThrown:
		text := fmt.Sprintf("%s:%d: %s", e.ExceptionDetails.URL, e.ExceptionDetails.LineNumber+1,
			e.ExceptionDetails.Text)
		if e.ExceptionDetails.Exception != nil {
			text += ": " + e.ExceptionDetails.Exception.Description
		}
		p.Errorf("the page has thrown an error: %s", text)
	case *runtime.EventConsoleAPICalled:
		p.Errorf("the page has called console.%s", e.Type)
	case *log.EventEntryAdded:
		if e.Entry.Source != "network" { // the browser logs each status above 399
			p.Errorf("the browser has logged: %s", e.Entry.Text)
		}
	}
}

func (p *page) run(actions ...chromedp.Action[chromedp.Void]) {
	p.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, waitTimeout)
	defer cancel()
	if err := chromedp.Do(ctx, actions...); err != nil {
		p.Fatalf("%v; the page shows: %.2000s", err, p.text())
	}
}

// open navigates to a console URL, such as "#members".
func (p *page) open(address string) {
	p.Helper()
	p.run(chromedp.Navigate(p.base+"/"+address), chromedp.WaitVisible("#nav"))
}

func (p *page) text() string {
	ctx, cancel := context.WithTimeout(p.ctx, 5*time.Second)
	defer cancel()
	text, _ := chromedp.Run(ctx, chromedp.Evaluate[string]("document.body.innerText")) // only for messages
	return text
}

// waitFor waits until a JavaScript expression is truthy.
func (p *page) waitFor(expression string) {
	p.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, waitTimeout)
	defer cancel()
	for {
		ok, err := chromedp.Run(ctx, chromedp.Evaluate[bool]("!!("+expression+")"))
		if ok {
			return
		}
		if ctx.Err() != nil {
			p.Fatalf("still not true: %s (%v); the page shows:\n%.3000s", expression, err, p.text())
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// waitForText waits until the page contains all the texts.
func (p *page) waitForText(texts ...string) {
	p.Helper()
	for _, text := range texts {
		p.waitFor(fmt.Sprintf("document.body.innerText.replace(/\\s+/g, ' ').includes(%q)", text))
	}
}

// wantNoText checks that the page does not contain text now.
func (p *page) wantNoText(text string) {
	p.Helper()
	p.want(fmt.Sprintf("!document.body.innerText.includes(%q)", text))
}

// want checks that a JavaScript expression is truthy now.
func (p *page) want(expression string) {
	p.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, waitTimeout)
	defer cancel()
	ok, err := chromedp.Run(ctx, chromedp.Evaluate[bool]("!!("+expression+")"))
	if !ok {
		p.Errorf("not true: %s (%v); the page shows:\n%.3000s", expression, err, p.text())
	}
}

// control returns an expression for the first enabled button or link whose label starts with text.
func control(text string) string {
	return fmt.Sprintf(`[...document.querySelectorAll('dialog[open] button, button, a, summary')].find(e =>
		e.innerText.trim().startsWith(%q) && !e.disabled && e.checkVisibility() &&
		(!document.querySelector('dialog[open]') || e.closest('dialog')))`, text)
}

// click clicks the first enabled button or link whose label starts with text.
func (p *page) click(text string) {
	p.Helper()
	p.waitFor("(e => e && (e.click(), true))(" + control(text) + ")") // in one step, because the page keeps changing
}

// center returns the position of the control whose label starts with text.
func (p *page) center(text string) (x, y float64) {
	p.Helper()
	p.waitFor(control(text))
	at, err := chromedp.Run(p.ctx, chromedp.Evaluate[[2]float64](
		"(r => [r.x + r.width / 2, r.y + r.height / 2])("+control(text)+".getBoundingClientRect())"))
	check(p, err)
	return at[0], at[1]
}

// inView returns an expression that is true if an element is entirely between the header and the window's bottom.
func inView(selector string) string {
	return fmt.Sprintf(`(r => r?.height > 0 && r.top >= document.querySelector('#head').getBoundingClientRect().bottom
		&& r.bottom <= innerHeight + 1)(document.querySelector(%q)?.getBoundingClientRect())`, selector)
}

// fill types text into a field, replacing its content.
func (p *page) fill(selector, text string) {
	p.Helper()
	p.run(chromedp.WaitVisible(selector),
		chromedp.Evaluate[chromedp.Void](fmt.Sprintf("document.querySelector(%q).select()", selector)),
		chromedp.SendKeys(selector, "\b"+text))
}

// screenshot saves the page in three widths and both themes to the directory $IMDGO_SHOTS, if it is set.
func (p *page) screenshot(name string) {
	p.Helper()
	dir := os.Getenv("IMDGO_SHOTS")
	if dir == "" {
		return
	}
	for _, size := range []struct {
		name          string
		width, height int64
	}{{"narrow", 360, 800}, {"middle", 1280, 800}, {"wide", 1440, 900}} {
		for _, theme := range []string{"dark", "light"} {
			p.run(chromedp.EmulateViewport(size.width, size.height),
				chromedp.Evaluate[chromedp.Void](fmt.Sprintf("document.documentElement.dataset.theme = %q; "+
					"dispatchEvent(new Event('resize'))", theme)),
				chromedp.Sleep(200*time.Millisecond)) // for CSS transitions to finish
			png, err := chromedp.Run(p.ctx, chromedp.CaptureScreenshot())
			check(p, err)
			check(p, os.WriteFile(filepath.Join(dir, name+"-"+size.name+"-"+theme+".png"), png, 0o600))
		}
	}
}

// newCache returns a cache of one node, which is closed when the test finishes.
func newCache(t testing.TB) *imdgo.Cache {
	t.Helper()
	c, err := imdgo.New()
	check(t, err)
	t.Cleanup(func() { check(t, c.Close()) })
	return c
}

// serveConsole serves a cache's console under a path prefix, and returns its URL.
func serveConsole(t testing.TB, c *imdgo.Cache, options ...admin.Option) string {
	if strings.HasPrefix(t.Name(), "TestThroughNginx/") {
		url, _ := testproxy.Start(t, admin.Handler(c, append(options, admin.WithoutAuth())...))
		return url
	}
	mux := http.NewServeMux()
	mux.Handle("/cache/", http.StripPrefix("/cache", admin.Handler(c, append(options, admin.WithoutAuth())...)))
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return server.URL + "/cache"
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
