package integration

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// These tests follow the recipes "Tag-based invalidation" of docs/recipes.md, and "Log a user out everywhere" of
// docs/sessions.md.

// renderPage returns the cached page of the product "tea", whose content is the price.
func renderPage(t *testing.T, pages mapOf[int], price int) int {
	t.Helper()
	page, err := pages.GetOrLoad(ctx, "tea/en", func(context.Context, string) (int, error) { return price, nil })
	ok(t, err)
	return page
}

// Tag invalidation must outlast the default TTL. (A version counter embedded in the keys would expire and
// restart from zero, reviving stale pages.)
func TestTagRecipeOutlastsTheDefaultTTL(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := imdgotest.NewCluster(t, 1, imdgotest.WithCacheOptions(imdgo.WithDefaultTTL(time.Minute))).Node("n1")
		pages := open[string, int](t, n.Cache, "pages", imdgo.TTL(time.Hour), tagsFromKey)
		wantResults(t, result(renderPage(t, pages, 1)), "1", result(renderPage(t, pages, 2)), "1")
		invalidateTags(t, n, "tea")
		time.Sleep(61 * time.Second)
		wantResults(t, result(renderPage(t, pages, 2)), "2")
	})
}

// Tag invalidation must apply on a node that has just started. (With a version counter embedded in the
// keys, that node would not find the counter, and would read the stale page.)
func TestTagRecipeOnAStartingNode(t *testing.T) {
	t.Parallel()
	runOnAllNodes(t, "", func(t *testing.T, s *fixture, all [3]mapOf[int]) {
		wantResults(t, result(renderPage(t, all[0], 1)), "1")
		invalidateTags(t, s.Node("n1"), "tea")
		time.Sleep(5 * time.Second)
		s.Stop("n3")
		s.Start("n3")
		wantResults(t, result(renderPage(t, openOn[int](t, s, "n3", imdgo.TTL(time.Hour), tagsFromKey), 2)), "2")
	}, imdgo.TTL(time.Hour), tagsFromKey)
}

func TestLogOutEverywhereRecipe(t *testing.T) {
	t.Parallel()
	runOnAllNodes(t, "", func(t *testing.T, s *fixture, all [3]mapOf[int]) {
		users := map[string]int{"laptop": 1, "phone": 1, "another user": 2}
		ok(t, all[0].SetMany(ctx, users))
		wantLoggedOut := func(loggedOut int) {
			t.Helper()
			for token, user := range users {
				if _, err := all[1].GetEntry(ctx, token, imdgo.Linearizable); (err != nil) != (user == loggedOut) {
					t.Errorf("reading session %q with user %d logged out: error %v", token, loggedOut, err)
				}
			}
		}
		for range 3 { // beyond the first expiry, so that the sessions have been renewed
			time.Sleep(5 * time.Second)
			wantLoggedOut(0)
		}
		invalidateTags(t, s.Node("n3"), "1")
		wantLoggedOut(1)
	}, imdgo.SchemaVersion(1), imdgo.MaxIdle(9*time.Second), tagsFromValue)
}

// This is the recipe "Rate limiting" from docs/sessions.md, with a MaxEntries that suits a small memory
// budget. After a flood of users, the limit still holds and the other maps still work.
func TestRateLimitRecipeSurvivesAFloodOfUsers(t *testing.T) {
	t.Parallel()
	forEachKind(t, "flood", func(t *testing.T, s *fixture) {
		s.Cluster = imdgotest.NewCluster(t, 1, imdgotest.WithCacheOptions(imdgo.WithMemoryBytes(2<<20)))
		sessions := open[string, string](t, s.Node("n1").Cache, "sessions", imdgo.MaxIdle(30*time.Minute))
		requests := openOn[int](t, s, "n1", imdgo.NoEviction, imdgo.MaxEntries(1000))
		allow := func(user string) bool {
			n, err := requests.Increment(ctx, user, 1, imdgo.TTL(time.Minute))
			allowed := n <= 100
			if err != nil {
				allowed = !errors.Is(err, imdgo.ErrFull)
			}
			return allowed
		}
		passed := func(user string, attempts int) (n int) {
			for range attempts {
				if allow(user) {
					n++
				}
			}
			return n
		}
		ok(t, sessions.Set(ctx, "ada", "session"))
		wantResults(t, result(passed("known", 1)), "1")
		var flood sync.WaitGroup
		for i := range 100 {
			flood.Go(func() {
				for j := range 60 {
					allow(fmt.Sprint(i, "/", j))
				}
			})
		}
		flood.Wait()
		wantResults(t, result(passed("known", 300), passed("new", 300)), "99 0",
			result(sessions.Get("ada")), result("session", true),
			result(sessions.Set(ctx, "grace", "session")), "<nil>")
		time.Sleep(time.Minute)
		wantResults(t, result(passed("new", 300)), "100")
	})
}
