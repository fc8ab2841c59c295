package admin

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/manage"
	"github.com/inelpandzic/imdgo/monitor"
)

// taggedMap returns a map with one entry per tag.
func taggedMap(t *testing.T, c *imdgo.Cache, tags ...string) *imdgo.Map[string, int] {
	t.Helper()
	m, err := imdgo.OpenMap[string, int](c, "tagged", imdgo.TagsFunc(func(key string, _ int) []string {
		return []string{key}
	}))
	check(t, err)
	for _, tag := range tags {
		check(t, m.Set(t.Context(), tag, 1))
	}
	return m
}

// tagEvents returns the audit events of tag invalidations.
func tagEvents(c *imdgo.Cache) (found []monitor.Event) {
	events, _, _ := manage.Of(c).Events(0)
	for _, e := range events {
		if e.Name == "tags_invalidated" {
			found = append(found, e)
		}
	}
	return found
}

func TestDeleteTag(t *testing.T) {
	cache := newShop(t)
	c, m := newClient(t, Handler(cache, WithoutAuth())), taggedMap(t, cache, "product/1", "product/2")
	c.do("DELETE /v1/tags/product%2F1", "", 204)
	if _, found := m.Get("product/2"); !found || m.Len() != 1 {
		t.Errorf("%d entries remain, want only product/2", m.Len())
	}
	if e := tagEvents(cache); len(e) != 1 || e[0].Details["tags"] != "product/1" || e[0].Details["actor"] == "" ||
		e[0].Details["outcome"] != "" {
		t.Errorf("got audit events %+v, want one with the tag product/1, an actor and no outcome", e)
	}
	c.do("DELETE /v1/tags/unused", "", 204)
}

func TestPostTags(t *testing.T) {
	cache := newShop(t)
	c, m := newClient(t, Handler(cache, WithoutAuth())), taggedMap(t, cache, "a//b", "..", "\xff", "kept")
	_, body := c.do("POST /v1/tags:invalidate", `{"tags":["a//b",".."],"tags_base64":["_w"]}`, 200)
	if !strings.Contains(body, `"applied":"yes"`) || m.Len() != 1 {
		t.Errorf("got %s and %d entries, want an acknowledgment and 1 entry", body, m.Len())
	}
}

func TestBodyAsPeopleSaveIt(t *testing.T) {
	cache := newShop(t)
	m := taggedMap(t, cache, "café", "tea", "coffee")
	c := newClient(t, Handler(cache, WithoutAuth()))
	c.refuse("POST /v1/tags:invalidate", "{\"tags\":[\"caf\xe9\"]}", "UTF-8") // in Latin-1
	c.do("POST /v1/tags:invalidate", "\ufeff"+`{"tags":["tea"]}`+"\r\n", 200)
	c.do("POST /v1/tags:invalidate", "\xff\xfe"+utf16LE(`{"tags":["coffee"]}`), 200)
	if _, found := m.Get("café"); !found || m.Len() != 1 {
		t.Errorf("%d entries remain, want only %q", m.Len(), "café")
	}
}

func TestTagMayBeAsLongAsAKey(t *testing.T) {
	cache := newShop(t)
	long, longest := strings.Repeat("a", 2000), strings.Repeat("a", command.MaxKey)
	c, m := newClient(t, Handler(cache, WithoutAuth())), taggedMap(t, cache, long, longest, longest[1:])
	c.do("DELETE /v1/tags/"+long, "", 204)
	c.do("POST /v1/tags:invalidate", `{"tags":["`+longest+`"]}`, 200)
	if _, found := m.Get(longest[1:]); !found || m.Len() != 1 {
		t.Errorf("%d entries remain, want only the one whose tag is a byte shorter", m.Len())
	}
}

func TestInvalidTagRequestsChangeNothing(t *testing.T) {
	cache := newShop(t)
	c, m := newClient(t, Handler(cache, WithoutAuth())), taggedMap(t, cache, "a")
	for _, body := range []string{"", `{}`, `{"tags":["a",""]}`, `{"tag":"a"}`, `{"tags":["a"],"tags_base64":["!"]}`} {
		c.do("POST /v1/tags:invalidate", body, 400)
	}
	c.do("POST /v1/tags:invalidate", `{"tags":["a","`+strings.Repeat("a", command.MaxKey+1)+`"]}`, 413)
	c.with("If-Match", `"1"`).do("DELETE /v1/tags/a", "", 400)
	if m.Len() != 1 || len(tagEvents(cache)) != 0 {
		t.Errorf("got %d entries and events %+v, want 1 entry and no event", m.Len(), tagEvents(cache))
	}
}

func TestInvalidatingTagsRequiresWriteRole(t *testing.T) {
	cache, file := newShop(t), filepath.Join(t.TempDir(), "tokens")
	writeTokens(t, file, "read:reader-token-001\nwrite:writer-token-001")
	c := newClient(t, Handler(cache, WithTokenFile(file)))
	writer := c.with("Authorization", "Bearer writer-token-001")
	for request, success := range map[string]int{"DELETE /v1/tags/a": 204, "POST /v1/tags:invalidate": 200} {
		const body = `{"tags":["a"]}`
		c.do(request, body, 401)
		c.with("Authorization", "Bearer reader-token-001").do(request, body, 403)
		newClient(t, Handler(cache, ReadOnly(), WithoutAuth())).do(request, body, 403)
		writer.with("Sec-Fetch-Site", "cross-site").do(request, body, 403)
		writer.do(request, body, success)
	}
}

func TestPendingTagsAreAccepted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := imdgotest.NewCluster(t, 3)
		isolated := cluster.Followers()[0]
		c, m := newClient(t, Handler(isolated.Cache, WithoutAuth())), taggedMap(t, cluster.Leader().Cache, "a", "b")
		cluster.Isolate(isolated.Name)
		for _, request := range []string{"DELETE /v1/tags/a", "POST /v1/tags:invalidate"} {
			if _, body := c.do(request, `{"tags":["b"]}`, 202); !strings.Contains(body, `"applied":"pending"`) {
				t.Errorf("%s: got %s, want applied=pending", request, body)
			}
		}
		if e := tagEvents(isolated.Cache); len(e) != 2 || e[0].Details["outcome"] != "pending" {
			t.Errorf("got audit events %+v, want two, the first with outcome=pending", e)
		}
		cluster.Heal()
		imdgotest.Eventually(t, time.Minute, func() error {
			if m.Len() > 0 {
				return fmt.Errorf("%d entries remain, want 0", m.Len())
			}
			return nil
		})
	})
}
