package console

import (
	"fmt"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/inelpandzic/imdgo"
)

// waitForValue waits until the entry viewer shows a value.
func (p *page) waitForValue(text string) {
	p.Helper()
	p.waitFor(fmt.Sprintf(`document.querySelector('pre.value')?.innerText === %q`, text))
}

func TestEditKeepsTheExpiry(t *testing.T) {
	m, p := openStock(t) // the map's TTL is an hour
	edit := func(value string, meanwhile func()) imdgo.Entry[int64] {
		p.click("Edit")
		p.fill("#value", value)
		meanwhile()
		p.click("Save")
		p.waitForValue(value)
		e, err := m.GetEntry(t.Context(), "kettle")
		check(t, err)
		return e
	}
	var want, start time.Time
	got := edit("1", func() {
		start = time.Now()
		want = start.Add(20 * time.Minute)
		_, err := m.Expire(t.Context(), "kettle", 20*time.Minute)
		check(t, err)
	})
	// The time between reading the TTL and writing it is added.
	if late := got.ExpiresAt.Sub(want); late < -time.Second || late > time.Since(start)+time.Second {
		t.Errorf("the entry expires at %v, want %v", got.ExpiresAt, want)
	}
	got = edit("2", func() {
		_, err := m.Persist(t.Context(), "kettle")
		check(t, err)
	})
	if !got.ExpiresAt.IsZero() {
		t.Errorf("the entry expires at %v, want never", got.ExpiresAt)
	}
	got = edit("3", func() { p.fill("#new-ttl", "3 h") })
	if ttl := time.Until(got.ExpiresAt); ttl < 2*time.Hour || ttl > 3*time.Hour+time.Second {
		t.Errorf("the TTL is %v, want 3h", ttl)
	}
}

func TestReasonWhyAnEntryCannotBeEdited(t *testing.T) {
	c := newCache(t)
	products, err := imdgo.OpenMap[string, product](c, "products")
	check(t, err)
	check(t, products.Set(t.Context(), "k", product{"Kettle", 19.5, 9007199254740993}))
	sessions, err := imdgo.OpenMap[string, session](c, "sessions", imdgo.Authoritative())
	check(t, err)
	check(t, sessions.Set(t.Context(), "k", session{User: "Ada"}))
	p := browse(t, serveConsole(t, c), 1280, 800)
	for name, texts := range map[string][]string{
		"products": {`"Stock": 9007199254740993`, "console.product"},
		"sessions": {`"User": "Ada"`, "console.session"},
	} {
		p.open("#entries?key=k&map=" + name)
		p.waitForText(texts...)
		p.waitForText("You cannot edit this entry", "only your program")
		p.want("!/load|delete/i.test(document.querySelector('.blocker').innerText)")
		p.want("!" + control("Edit"))
		p.waitFor(control("k")) // the list also tells whether a key can be added
		p.want("!" + control("New"))
		p.screenshot("state-blocked-" + name)
	}
}

func TestDoubleClickSavesOnce(t *testing.T) {
	m, p := openStock(t)
	const countWrites = `performance.getEntriesByType('resource').filter(r => r.name.endsWith(':set')).length`
	p.run(chromedp.Evaluate[chromedp.Void]("performance.setResourceTimingBufferSize(1e6)"))
	p.click("New")
	p.fill("#new-key", "mug")
	p.fill("#value", "5")
	// The second click arrives before the first has been answered.
	p.run(chromedp.Evaluate[chromedp.Void]("(b => { b.click(); b.click() })(" + control("Save") + ")"))
	p.waitForValue("5")

	// The second click arrives afterwards, and hits whichever button has appeared.
	p.click("Edit")
	p.fill("#value", "6")
	p.run(chromedp.MouseClickXY(p.center("Save")))
	p.waitForValue("6")
	x, y := p.center("Change expiry")
	p.run(chromedp.MouseClickXY(x, y, chromedp.ClickCount(2)))
	p.want("!document.querySelector('dialog[open]')")

	p.want(countWrites + " === 2")
	if got, _ := m.Get("mug"); got != 6 {
		t.Errorf("the value is %d, want 6", got)
	}
	p.click("New")
	p.waitForText("New entry")
	p.wantNoText("already exists")
}

func TestSimilarNamesAreToldApart(t *testing.T) {
	names := []struct{ name, shown, typed string }{
		{"a b", "a b", "a b"},
		{"a  b", "a␣␣b", "a  b"},
		{"a␣␣b", `a\u2423\u2423b`, `a\u2423\u2423b`},
		{"a b\u3164", `a b\u3164`, `a b\u3164`}, // a blank that Unicode calls a letter
		{"a b\u200b", `a b\u200b`, `a b\u200b`},
		{`a b\u200b`, `a b\u005cu200b`, `a b\u005cu200b`},
		{"<b>a b</b>", "<b>a b</b>", "<b>a b</b>"},
	}
	c := newCache(t)
	var maps []*imdgo.Map[string, string]
	for _, n := range names {
		m, err := imdgo.OpenMap[string, string](c, n.name)
		check(t, err)
		for _, key := range names {
			check(t, m.Set(t.Context(), key.name, "x"))
		}
		maps = append(maps, m)
	}
	p := browse(t, serveConsole(t, c), 1280, 800)
	choose := func(selector, text string) {
		t.Helper()
		p.waitFor(fmt.Sprintf(`(all => all.length === 1 && (all[0].click(), true))(
			[...document.querySelectorAll(%q)].filter(e => e.innerText === %q))`, selector, text))
	}
	p.open("#maps")
	for i, n := range names {
		choose(".maps td a", n.shown)
		p.waitFor(fmt.Sprintf("document.querySelector('.map h2')?.innerText === %q", n.shown))
		p.click("Show entries")
		p.waitFor(fmt.Sprintf("document.querySelector('select')?.selectedOptions[0].text === %q", n.shown))
		choose(".keys a", n.shown)
		p.click("Delete")
		p.waitFor(fmt.Sprintf("document.querySelector('.subject').innerText === %q", n.shown+" in "+n.shown))
		p.screenshot(fmt.Sprint("dialog-delete-", i))
		p.click("Delete")
		p.waitForText("There is no such entry")
		if _, ok := maps[i].Get(n.name); ok || maps[i].Len() != len(names)-1 {
			t.Errorf("the map %q has %d entries, want all but that with its own name", n.name, maps[i].Len())
		}

		p.click("Maps")
		choose(".maps td a", n.shown)
		p.click("Clear the map")
		p.fill("#word", n.typed)
		p.click("Clear")
		p.waitForText(n.shown + " is empty")
		if maps[i].Len() != 0 {
			t.Errorf("the map %q has %d entries, want none", n.name, maps[i].Len())
		}
	}
}

func TestLongListOfKeys(t *testing.T) {
	c := newCache(t)
	m, err := imdgo.OpenMap[string, int](c, "stock")
	check(t, err)
	all := make(map[string]int)
	for i := range 150 {
		all[fmt.Sprintf("k%03d", i)] = i
	}
	check(t, m.SetMany(t.Context(), all))
	p := browse(t, serveConsole(t, c), 1280, 800)
	p.open("#entries?map=stock&prefix=k")
	p.waitForText("100 keys start with k. The map may have more.")
	p.click("Load more")
	p.waitForText("150 keys start with k.")
	p.wantNoText("may have more")

	p.run(chromedp.Evaluate[chromedp.Void](control("k120") + ".scrollIntoView({block: 'center'})"))
	p.click("k120")
	p.waitForValue("120")
	p.want(inView("tr.selected") + " && " + inView(".entry"))
	p.click("Edit")
	p.fill("#value", "7")
	check(t, m.Delete(t.Context(), "k149"))
	p.click("Save")
	p.waitForText("149 keys start with k.")
	p.want(inView("tr.selected"))
	p.screenshot("state-scrolled")
}
