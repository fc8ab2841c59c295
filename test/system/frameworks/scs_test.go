package frameworks

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alexedwards/scs/v2"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/contrib/sessionstore"
	"github.com/inelpandzic/imdgo/imdgotest"
)

var (
	_ scs.CtxStore         = (*sessionstore.Store)(nil)
	_ scs.IterableCtxStore = (*sessionstore.Store)(nil)
)

// defaultManager is created outside of any bubble, because its first store has a goroutine.
var defaultManager = *scs.New()

func newManager(t *testing.T, node *imdgotest.Node) *scs.SessionManager {
	t.Helper()
	store, err := sessionstore.New(node.Cache, "sessions", imdgo.MaxBytes(1<<20))
	if err != nil {
		t.Fatal(err)
	}
	manager := defaultManager
	manager.Store = store
	return &manager
}

// A browser keeps the cookie of its login, even after a logout, as a thief would.
type browser struct {
	t       *testing.T
	cookies []*http.Cookie
}

// get sends a request to a service that responds with the name of the session's user.
func (b *browser) get(manager *scs.SessionManager, path string) *httptest.ResponseRecorder {
	request := httptest.NewRequest("GET", path, nil)
	for _, cookie := range b.cookies {
		request.AddCookie(cookie)
	}
	response := httptest.NewRecorder()
	manager.LoadAndSave(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch path {
		case "/login":
			manager.Put(r.Context(), "user", "Ada")
		case "/logout":
			if err := manager.Destroy(r.Context()); err != nil {
				b.t.Error(err)
			}
		}
		_, _ = io.WriteString(w, manager.GetString(r.Context(), "user"))
	})).ServeHTTP(response, request)
	if path == "/login" {
		b.cookies = response.Result().Cookies()
	}
	return response
}

func (b *browser) wantUser(manager *scs.SessionManager, want string) {
	b.t.Helper()
	if response := b.get(manager, "/"); response.Code != http.StatusOK || response.Body.String() != want {
		b.t.Fatalf("got status %d and the user %q, want %q", response.Code, response.Body, want)
	}
}

func TestALoginAndALogoutCountOnEveryInstance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		followers := c.Followers()
		c.Delay(c.Leader().Name, followers[1].Name, 5*time.Millisecond) // its replica is stale when a write commits
		writer, reader := newManager(t, followers[0]), newManager(t, followers[1])
		b := &browser{t: t}
		b.get(writer, "/login")
		b.wantUser(reader, "Ada")
		b.get(writer, "/logout")
		b.wantUser(reader, "")

		b.get(writer, "/login")
		b.wantUser(reader, "Ada")
		if err := reader.Iterate(context.Background(), reader.Destroy); err != nil {
			t.Fatal(err)
		}
		b.wantUser(writer, "")
	})
}

func TestSurvivorOfTwoKeepsUsersLoggedIn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 2)
		victim, survivor := c.Leader(), c.Followers()[0]
		manager := newManager(t, survivor)
		b := &browser{t: t}
		b.get(newManager(t, victim), "/login")
		c.Kill(victim.Name)
		for range 30 {
			b.wantUser(manager, "Ada")
			time.Sleep(time.Second)
		}

		// With an idle timeout, every request writes its session.
		manager.IdleTimeout = time.Hour
		if response := b.get(manager, "/"); response.Code != http.StatusInternalServerError {
			t.Errorf("got status %d with IdleTimeout, want 500", response.Code)
		}

		restarted := c.Start(victim.Name)
		c.WaitReady()
		b.wantUser(manager, "Ada")
		b.wantUser(newManager(t, restarted), "Ada")
	})
}
