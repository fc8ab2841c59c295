package console

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
)

func TestInvalidatingATag(t *testing.T) {
	c := newCache(t)
	m, err := imdgo.OpenMap[string, string](c, "pages",
		imdgo.TagsFunc(func(_, shop string) []string { return []string{"shop/" + shop} }))
	check(t, err)
	check(t, m.SetMany(t.Context(), map[string]string{"home": "tea", "about": "tea", "cart": "coffee"}))
	var isPending atomic.Bool
	api := admin.Handler(c, admin.WithoutAuth())
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !isPending.Load() || !strings.HasSuffix(r.URL.Path, ":invalidate") {
			api.ServeHTTP(w, r)
			return
		}
		w.WriteHeader(http.StatusAccepted) // as after 10 s without a quorum
		_, _ = io.WriteString(w, `{"applied":"pending"}`)
	}))
	t.Cleanup(server.Close)
	p := browse(t, server.URL, 1280, 800)
	p.open("#maps")
	p.waitForText("Memory usage", "Invalidate a tag")
	p.click("Entries")
	p.waitForText("Select a key", "3 entries")
	p.click("Invalidate a tag")
	p.click("Invalidate")
	p.waitForText("Enter a tag")
	p.fill("#tag", "shop/tea ")
	p.click("Invalidate")
	p.waitForText("Remove the invisible characters from “shop/tea␣”")
	p.screenshot("dialog-tag")
	isPending.Store(true)
	p.fill("#tag", "shop/tea")
	p.click("Invalidate")
	p.waitForText("The invalidation is still pending")
	isPending.Store(false)
	p.click("Invalidate")
	p.waitForText("Removed all entries with the tag shop/tea", "1 entry")
	if _, ok := m.Get("cart"); !ok || m.Len() != 1 {
		t.Errorf("the map has %d entries, want only cart", m.Len())
	}
}

func TestInvalidatingAKeyOfAnInvalidationMap(t *testing.T) {
	c := newCache(t)
	m, err := imdgo.OpenInvalidationMap[string, int](c, "templates")
	check(t, err)
	loads := 0
	get := func(key string) int {
		v, err := m.GetOrLoad(t.Context(), key, func(context.Context, string) (int, error) {
			loads++
			return loads, nil
		})
		check(t, err)
		return v
	}
	long := strings.Repeat("k", 40)
	get("home")
	get(long)
	p := browse(t, serveConsole(t, c), 1280, 800)
	p.open("#entries?map=templates")
	p.click("home#")
	p.waitForText("only tracks a value")
	p.want("!/New|Edit|Delete|Change expiry/.test(document.querySelector('#main').innerText)")
	p.click("Invalidate the key")
	p.screenshot("dialog-key")
	p.click("Invalidate")
	p.waitForText("Invalidated home.")
	if home, other := get("home"), get(long); home != 3 || other != 2 {
		t.Errorf("got the results of loads %d and %d, want 3 and 2", home, other)
	}

	p.click("kkk") // the list has only the start of this key
	p.waitFor("document.querySelector('.entry h2').innerText.startsWith('kkk')")
	p.click("Invalidate the key")
	p.click("Invalidate")
	p.waitForText("Enter a key")
	p.fill("#key", long)
	p.click("Invalidate")
	p.waitForText("Invalidated " + long)
	if got := get(long); got != 4 {
		t.Errorf("got the result of load %d, want 4", got)
	}
}
