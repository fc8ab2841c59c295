package console

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
)

func TestThroughNginx(t *testing.T) { // see serveConsole
	t.Run("editing", TestEditingAnEntry)
	t.Run("conflict", TestConcurrentEditsConflict)
	t.Run("map", TestClearingAMap)
	t.Run("members", TestMemberOperations)
	t.Run("odd keys", TestUnusualKeysWithoutTrailingSlash)
}

func TestUnusualKeysWithoutTrailingSlash(t *testing.T) {
	c, err := imdgo.New()
	check(t, err)
	defer c.Close()
	m, err := imdgo.OpenMap[string, string](c, "a/../\xff")
	check(t, err)
	long := strings.Repeat("k", 64<<10)
	keys := map[string]string{"a\nb": `a\u000ab`, "\xff": "escaped:%FF", `,"value":/`: `,"value":/`, long: "kkk"}
	for key := range keys {
		check(t, m.Set(t.Context(), key, "left\u202eright"))
	}
	p := browse(t, serveConsole(t, c), 1440, 900)
	p.run(chromedp.Navigate(p.base + "#entries"))
	p.waitForText("escaped:a/../%FF")
	p.waitFor("getComputedStyle(document.querySelector('#nav')).position === 'fixed'")
	for key, shown := range keys {
		p.click(shown)
		p.waitForText(`"left\u202eright"`)
		p.click("Delete")
		p.click("Delete")
		p.waitForText("There is no such entry")
		p.waitFor("!document.querySelector('dialog[open]')")
		if _, ok := m.Get(key); ok {
			t.Errorf("%s is still there", shown)
		}
	}
}

func TestOnlyTheMemberConfirmsAChange(t *testing.T) {
	c, err := imdgo.New()
	check(t, err)
	defer c.Close()
	check(t, c.Set("k", 1))
	var status atomic.Int64
	api := admin.Handler(c, admin.WithoutAuth())
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, ":set") {
			api.ServeHTTP(w, r)
			return
		}
		w.Header().Set("Location", "/v1/status")
		w.WriteHeader(int(status.Load()))
		_, _ = io.WriteString(w, "{}")
	}))
	t.Cleanup(server.Close)
	p := browse(t, server.URL, 1440, 900)
	p.open("#entries?map=~default&key=k")
	p.click("Edit")
	for code, text := range map[int64]string{302: "A proxy redirected", 200: "Status 200 came from a proxy",
		504: "Status 504 came from a proxy, not from the member. The change may have been applied"} {
		status.Store(code)
		p.click("Save")
		p.waitForText(text)
	}
}
