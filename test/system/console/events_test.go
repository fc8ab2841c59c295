package console

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/manage"
)

func TestGoingToATimeAmongManyEvents(t *testing.T) {
	c := imdgotest.NewCluster(t, 1)
	m := manage.Of(c.Node("n1").Cache)
	c.Advance(10 * time.Second)
	m.AddEvent(slog.LevelInfo, "first", "the first event", nil)
	at := m.Now().UTC()
	for round := range 17 { // a member records only 30 events with one name per minute
		c.Advance(10 * time.Second)
		for i := range 29 {
			m.AddEvent(slog.LevelInfo, fmt.Sprintf("later_%c", 'a'+round), fmt.Sprint("a later event ", round, i), nil)
		}
	}
	p := browse(t, serveConsole(t, c.Node("n1").Cache), 1440, 900)
	p.open("#events")
	p.waitForText("older events are not shown")
	p.fill("#goto", at.Format(time.TimeOnly)+kb.Enter)
	p.waitForText("the first event", "newer events are not shown")
	p.waitFor("document.querySelector('#closest').innerText.includes('the first event') && " + inView("#closest"))
	p.screenshot("state-many-events")

	p.open(fmt.Sprint("#overview?at=", at.UnixMilli()))
	p.waitForText("Around "+at.Format(time.TimeOnly), "the first event")
}

func TestOnlySizesAreShownAsBytes(t *testing.T) {
	c := newCache(t)
	manage.Of(c).AddEvent(slog.LevelInfo, "numbers", "", map[string]string{"index": "1153434", "max_bytes": "1153434"})
	p := browse(t, serveConsole(t, c), 1440, 900)
	p.open("#events")
	p.waitForText("index 1,153,434, max 1.1 MiB")
}
