package console

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// waitForDownload presses Download, and waits until the page has offered these bytes under a name.
func (p *page) waitForDownload(name, content string) {
	p.Helper()
	p.run(chromedp.Evaluate[chromedp.Void](`{
		window.offered = {}
		URL.createObjectURL = blob => blob.bytes().then(octets => { offered.content = octets.toHex() }) && ''
		const click = HTMLElement.prototype.click
		HTMLAnchorElement.prototype.click = function () {
			if (this.download) offered.name = this.download
			else click.call(this)
		}
	}; undefined`))
	p.click("Download")
	p.waitFor(fmt.Sprintf("offered.name === %q && offered.content === '%x'", name, content))
}

func TestViewsShowTheValueItself(t *testing.T) {
	c := newCache(t)
	texts, err := imdgo.OpenMap[string, string](c, "texts")
	check(t, err)
	check(t, texts.Set(t.Context(), "lines", "one\n\"two\""))
	files, err := imdgo.OpenMap[string, []byte](c, "files")
	check(t, err)
	check(t, files.Set(t.Context(), "image", []byte("\x89PNG\x00")))
	levels, err := imdgo.OpenMap[string, slog.Level](c, "levels")
	check(t, err)
	check(t, levels.Set(t.Context(), "shop", slog.LevelWarn))
	p := browse(t, serveConsole(t, c), 1280, 800)

	p.open("#entries?map=texts&key=lines")
	p.click("Text")
	p.waitForValue("one\n\"two\"")
	p.click("Bytes")
	p.waitForText("0000 6f 6e 65 0a 22 74 77 6f 22 one")
	p.waitForDownload("lines", "one\n\"two\"")

	p.open("#entries?map=files&key=image")
	p.waitForText("0000 89 50 4e 47 00 .PNG.", "Size 5 B")
	p.waitForDownload("image", "\x89PNG\x00")
	p.screenshot("state-bytes")

	p.open("#entries?map=levels&key=shop")
	p.waitForValue("WARN")
	p.click("Edit")
	p.waitFor(`document.querySelector('#value')?.value === '"WARN"'`)
	p.fill("#value", `"DEBUG"`)
	p.click("Save")
	p.waitForValue("DEBUG")
	if got, _ := levels.Get("shop"); got != slog.LevelDebug {
		t.Errorf("the level is %v, want DEBUG", got)
	}
}

func TestOnlyTheInvisibleCharacterOfAKeyIsMarked(t *testing.T) {
	c := newCache(t)
	check(t, c.Set("山田\u3000太郎", "japanese"))
	check(t, c.Set("می\u200cخواهم", "persian"))
	p := browse(t, serveConsole(t, c), 1280, 800)
	p.open("#entries")
	p.click(`می\u200cخواهم`)
	p.waitForValue(`"persian"`)
	p.click(`山田\u3000太郎`)
	p.waitForValue(`"japanese"`)
	p.screenshot("state-scripts")
	p.click("Delete")
	p.click("Delete")
	p.waitForText("There is no such entry")
	p.open("#events")
	p.waitForText(`deleted 山田\u3000太郎`)
}

func TestTypedExpirySurvivesALookAtAnotherKey(t *testing.T) {
	m, p := openStock(t)
	check(t, m.Set(t.Context(), "mug", 5))
	p.click("Edit")
	p.fill("#new-ttl", "3 h")
	p.open("#entries?map=stock&key=mug")
	p.waitForValue("5")
	p.click("kettle")
	p.click("Save")
	p.waitForText("Saved.")
	if ttl, _ := m.TTL("kettle"); ttl < 2*time.Hour {
		t.Errorf("the TTL is %v, want 3h", ttl)
	}
}

func TestSuggestedExpiryIsTheMapsTTL(t *testing.T) {
	c := newCache(t)
	m, err := imdgo.OpenMap[string, int](c, "stock", imdgo.TTL(60*time.Hour))
	check(t, err)
	check(t, m.Set(t.Context(), "kettle", 1, imdgo.TTL(time.Hour)))
	p := browse(t, serveConsole(t, c), 1280, 800)
	p.open("#entries?map=stock&key=kettle")
	p.click("Change expiry")
	p.click("Change")
	p.waitForText("The entry expires in 60 h")
	if ttl, _ := m.TTL("kettle"); ttl.Round(time.Hour) != 60*time.Hour {
		t.Errorf("the TTL is %v, want 60h", ttl)
	}
}

func TestEntryVanishesDuringAnEdit(t *testing.T) {
	m, p := openStock(t)
	p.click("Edit")
	check(t, m.Delete(t.Context(), "kettle"))
	p.waitForText("The entry was deleted")
	p.click("Cancel")

	check(t, m.Set(t.Context(), "kettle", 1))
	p.click("Edit")
	check(t, m.Set(t.Context(), "kettle", 2, imdgo.TTL(4*time.Second))) // long enough for the page to poll it
	p.waitForText("The entry has expired")
	p.click("Save")
	p.waitForText("Not saved. The entry has expired")
}

func TestBlankKeyNeedsConfirmation(t *testing.T) {
	m, p := openStock(t)
	p.click("New")
	p.fill("#value", "5")
	p.click("Save")
	p.waitForText("Save with a blank key?")
	if m.Len() != 1 {
		t.Errorf("the map has %d entries before the confirmation, want 1", m.Len())
	}
	p.click("Save")
	p.waitForValue("5")
	if got, _ := m.Get(""); got != 5 {
		t.Errorf("the value is %d, want 5", got)
	}
}

func TestNewKeyOnAMemberWithoutTheMap(t *testing.T) {
	c := imdgotest.NewCluster(t, 2)
	n1 := c.Node("n1").Cache
	tags := imdgo.TagsFunc(func(string, int) []string { return []string{"all"} })
	tagged, err := imdgo.OpenMap[string, int](n1, "tagged", tags, imdgo.WaitForAll())
	check(t, err)
	check(t, tagged.Set(t.Context(), "k", 1))
	structs, err := imdgo.OpenMap[string, product](n1, "structs", imdgo.WaitForAll())
	check(t, err)
	check(t, structs.Set(t.Context(), "k", product{}))
	p := browse(t, serveConsole(t, c.Node("n2").Cache), 1280, 800)
	for name, reason := range map[string]string{"tagged": "cannot compute the tags", "structs": "only your program"} {
		p.open("#entries?new=1&map=" + name)
		p.waitForText("You cannot add an entry", reason)
		p.want("!" + control("New") + " && !" + control("Save"))
	}

	check(t, tagged.Clear(t.Context())) // no entry tells that the map has tags
	p.open("#maps")
	p.waitForText("1 entry in 2 maps")
	p.open("#entries?new=1&map=tagged")
	p.waitForText("This member has not opened the map", "your program may not see the entry")
	p.screenshot("state-unopened")
}

func TestEntriesKeepsItsMap(t *testing.T) {
	c := newCache(t)
	check(t, c.Set("greeting", "hello"))
	p := browse(t, serveConsole(t, c), 1280, 800)
	p.open("#entries")
	p.waitFor(control("greeting"))
	m, err := imdgo.OpenMap[string, string](c, "pages")
	check(t, err)
	check(t, m.Set(t.Context(), "home", strings.Repeat("x", 10000)))
	p.waitFor("document.querySelector('select').options[0].text === 'pages'")
	p.want("document.querySelector('select').selectedOptions[0].text === 'default map' && " + control("greeting"))
}
