package frameworks

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alexedwards/scs/v2"

	"github.com/inelpandzic/imdgo/contrib/sessionstore"
	"github.com/inelpandzic/imdgo/imdgotest"
)

var (
	_ scs.CtxStore         = (*sessionstore.Store)(nil)
	_ scs.IterableCtxStore = (*sessionstore.Store)(nil)
)

func TestALoginAndALogoutCountOnEveryInstance(t *testing.T) {
	defaults := *scs.New() // outside of the bubble, because its first store has a goroutine
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		writer, reader := c.Followers()[0], c.Followers()[1]
		c.Delay(c.Leader().Name, reader.Name, 5*time.Millisecond)
		var cookies []*http.Cookie
		request := func(node *imdgotest.Node, path string) string {
			store, err := sessionstore.New(node.Cache, 100_000)
			if err != nil {
				t.Fatal(err)
			}
			manager := defaults
			manager.Store = store
			r, w := httptest.NewRequest("GET", path, nil), httptest.NewRecorder()
			for _, cookie := range cookies {
				r.AddCookie(cookie)
			}
			manager.LoadAndSave(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				switch path {
				case "/login":
					manager.Put(r.Context(), "user", "Ada")
				case "/logout":
					if err := manager.Destroy(r.Context()); err != nil {
						t.Error(err)
					}
				}
				_, _ = io.WriteString(w, manager.GetString(r.Context(), "user"))
			})).ServeHTTP(w, r)
			if path == "/login" { // the cookie stays after the logout, as a stolen one would
				cookies = w.Result().Cookies()
			}
			return w.Body.String()
		}
		for _, step := range [][2]string{{"/login", "Ada"}, {"/logout", ""}} {
			request(writer, step[0])
			if user := request(reader, "/"); user != step[1] {
				t.Errorf("after %s, the user is %q", step[0], user)
			}
		}
	})
}
