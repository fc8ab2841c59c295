package console

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// openStock starts a one-node cache, and returns its map "stock" and a page that shows one of its entries.
func openStock(t *testing.T) (*imdgo.Map[string, int64], *page) {
	t.Helper()
	c := newCache(t)
	m, err := imdgo.OpenMap[string, int64](c, "stock", imdgo.TTL(time.Hour))
	check(t, err)
	check(t, m.Set(t.Context(), "kettle", 9007199254740993))
	p := browse(t, serveConsole(t, c), 1440, 900)
	p.open("#entries?map=stock&key=kettle")
	p.waitForText("9007199254740993", "59 min") // a JavaScript number would round this
	return m, p
}

func TestEditingAnEntry(t *testing.T) {
	m, p := openStock(t)
	p.click("Edit")
	p.fill("#value", "{nonsense")
	p.click("Save")
	p.waitForText("Not saved: invalid JSON")
	p.fill("#value", `{"Stock": 5}`)
	p.click("Save")
	p.waitFor(`/^Conditionally setting entry/.test(document.querySelector('.entry [role=alert]').innerText)`)
	p.fill("#value", "9007199254740995")
	p.click("Save")
	p.waitForText("Saved.", "9007199254740995")
	if got, _ := m.Get("kettle"); got != 9007199254740995 {
		t.Errorf("the value is %d", got)
	}

	p.click("Change expiry")
	for _, text := range []string{"soon", "0", ""} {
		p.fill("#expiry", text)
		p.click("Change")
		p.waitForText("“" + text + "” is not a duration")
	}
	p.fill("#expiry", "5 min")
	p.click("Change")
	p.waitForText("The entry expires in 5 min", "4 min 5")

	p.click("New")
	p.fill("#new-key", "a/b ü?#")
	p.fill("#value", "1234")
	p.click("Save")
	p.waitForText("1234")
	if got, ok := m.Get("a/b ü?#"); !ok || got != 1234 {
		t.Errorf("the new value is %d, %v", got, ok)
	}
	p.click("Delete")
	p.click("Delete")
	p.waitForText("There is no such entry")
}

// Two users edit one entry. The second is warned before and after saving, and keeps their edits.
func TestConcurrentEditsConflict(t *testing.T) {
	m, p := openStock(t)
	p.click("Edit")
	p.fill("#value", "1111")
	check(t, m.Set(t.Context(), "kettle", 2222))
	p.waitForText("Another client changed this entry")
	p.click("Save")
	p.waitForText("Not saved.", "Current value", "2222")
	p.waitFor(`document.querySelector('#value').value === '1111'`)
	p.screenshot("state-conflict")
	check(t, m.Set(t.Context(), "kettle", 3333)) // a busy entry changes again before every try
	p.click("Overwrite the current value")
	p.waitForText("Saved.")
	if got, _ := m.Get("kettle"); got != 1111 {
		t.Errorf("the value is %d", got)
	}
}

// An overwrite first reads the latest version. Meanwhile, the user may start to edit another entry.
func TestSlowOverwriteKeepsItsOwnValue(t *testing.T) {
	m, p := openStock(t)
	check(t, m.Set(t.Context(), "mug", 5))
	p.click("Edit")
	p.fill("#value", "1111")
	check(t, m.Set(t.Context(), "kettle", 2222))
	p.click("Save")
	p.waitForText("Current value")
	p.run(chromedp.Evaluate[chromedp.Void](`{
		const send = fetch
		const held = new Promise(resolve => { window.release = resolve })
		window.fetch = async (path, options) => {
			if (options.body?.includes('"linearizable":true')) await held
			return send(path, options)
		}
	}; undefined`))
	p.click("Overwrite the current value")
	p.open("#entries?map=stock&key=mug")
	p.waitForValue("5")
	p.click("Edit")
	p.fill("#value", "6")
	p.run(chromedp.Evaluate[chromedp.Void]("release()"))
	p.waitForText("Saved.")
	if got, _ := m.Get("kettle"); got != 1111 {
		t.Errorf("the value is %d, want 1111", got)
	}
}

// A confirmed deletion must not remove a value that the user has not seen.
func TestDeletingAnEntryThatHasChanged(t *testing.T) {
	m, p := openStock(t)
	p.click("Delete")
	p.waitForText("Delete this entry?")
	check(t, m.Set(t.Context(), "kettle", 2222))
	p.waitForText("2222")
	p.click("Delete")
	p.waitForText("Not deleted: another client has changed the entry")
	if got, _ := m.Get("kettle"); got != 2222 {
		t.Errorf("the value is %d", got)
	}
	p.screenshot("dialog-delete-anyway")

	check(t, m.Set(t.Context(), "kettle", 3333)) // a busy entry changes again before every try
	p.click("Delete anyway")
	p.waitForText("There is no such entry")
}

func TestLinksToMissingMapsAndKeys(t *testing.T) {
	_, p := openStock(t)
	p.open("#entries?map=gone&key=kettle")
	p.waitForText("There is no map gone")
	p.open("#entries?map=stock&key=gone")
	p.waitForText("There is no such entry")
	p.open("#entries?map=stock&key=escaped:!!!&range=constructor")
	p.waitForText("escaped:!!!", "There is no such entry")
}

func TestClearingAMap(t *testing.T) {
	m, p := openStock(t)
	p.waitFor(control("kettle"))
	p.click("Maps")
	p.click("stock")
	p.click("Clear the map")
	p.waitForText("This deletes 1 entry")
	p.screenshot("dialog-clear")
	p.waitFor("document.querySelector('#act').disabled")
	p.fill("#word", "stock")
	p.click("Clear")
	p.waitForText("stock is empty")
	if m.Len() != 0 {
		t.Errorf("the map has %d entries", m.Len())
	}
	p.click("Show entries")
	p.waitForText("This map is empty")
	p.wantNoText("kettle")
}

func TestMapWithMaxIdleHasNoTTL(t *testing.T) {
	c, err := imdgo.New()
	check(t, err)
	t.Cleanup(func() { check(t, c.Close()) })
	m, err := imdgo.OpenMap[string, int](c, "sessions", imdgo.MaxIdle(30*time.Minute))
	check(t, err)
	check(t, m.Set(t.Context(), "ada", 1))
	p := browse(t, serveConsole(t, c), 1440, 900)
	p.open("#maps?map=sessions")
	p.waitForText("30 min idle", "Clear the map")
	p.waitFor("!document.body.innerText.includes('TTL')")
	p.open("#entries?map=sessions&key=ada")
	p.waitForText("You cannot change the expiry, because the map has MaxIdle")
	p.want("!" + control("Change expiry"))
	p.click("Edit")
	p.fill("#value", "2")
	p.want("!document.querySelector('#new-ttl')")
	p.click("Save")
	p.waitForValue("2")
}

func TestLargeMapsAndValues(t *testing.T) {
	c, err := imdgo.New(imdgo.WithMemoryBytes(1 << 30))
	check(t, err)
	defer c.Close()
	m, err := imdgo.OpenMap[int, string](c, "large")
	check(t, err)
	const entries, batch = 1_000_000, 20_000
	for from := 0; from < entries; from += batch {
		many := make(map[int]string, batch)
		for i := range batch {
			many[from+i] = "x"
		}
		check(t, m.SetMany(t.Context(), many))
	}
	check(t, m.Set(t.Context(), -1, strings.Repeat("0123456789abcdef", 1<<16)[:1<<20-100]))
	p := browse(t, serveConsole(t, c), 1440, 900)
	p.open("#entries?map=large")
	p.waitForText("100 of 1,000,001 entries")
	p.click("Load more")
	p.waitForText("200 of 1,000,001 entries")
	p.fill("#prefix", "99999")
	p.waitForText("11 keys start with 99999")
	p.open("#entries?map=large&key=-1")
	p.waitForText("the first 4 KiB of 102", "0123456789abcdef", "too long for a text field")
	p.want("!" + control("Edit"))
	p.screenshot("state-large")
}

func TestMemberOperations(t *testing.T) {
	c := imdgotest.NewCluster(t, 4)
	runShop(t, c.Node("n1"))
	p := browse(t, serveConsole(t, c.Node("n1").Cache), 1440, 900)
	p.open("#members")
	row := func(name, text string) string {
		return fmt.Sprintf("[...document.querySelectorAll('tbody tr')].some(r => r.innerText.includes(%q) && "+
			"r.innerText.includes(%q))", name+"\n", text)
	}
	act := func(name, button string) {
		p.waitFor(fmt.Sprintf("[...document.querySelectorAll('tbody tr')].find(r => r.querySelector('b')?.innerText "+
			"=== %q)?.querySelectorAll('button').length && [...[...document.querySelectorAll('tbody tr')].find(r => "+
			"r.querySelector('b').innerText === %q).querySelectorAll('button')].some(b => b.innerText.startsWith(%q) "+
			"&& !b.disabled && (b.click(), true))", name, name, button))
	}
	leader := c.Leader().Name
	next := "n2"
	if leader == next {
		next = "n3"
	}
	act(next, "Make leader")
	p.click("Transfer")
	p.waitForText(next + " is now the leader")
	p.waitFor(row(next, "leader"))

	p.open("#health")
	p.click("Verify replicas")
	p.waitForText("replicas matched, on 4 members")
	p.run(chromedp.Click("input[type=checkbox]"))
	p.waitForText("Reads continue on the remaining members")

	p.open("#members")
	c.Kill("n3")
	p.waitForText("n3 is unreachable")
	act("n3", "Remove")
	p.fill("#word", "n3")
	p.click("Remove")
	p.waitForText("n3 was removed")
}
