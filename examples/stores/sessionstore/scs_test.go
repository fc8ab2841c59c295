package sessionstore

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/alexedwards/scs/v2"
)

var (
	_ scs.CtxStore         = (*Store)(nil)
	_ scs.IterableCtxStore = (*Store)(nil)
)

func TestALoginAndALogoutCountOnEveryInstance(t *testing.T) {
	defaults := *scs.New() // outside of the bubble, because its first store has a goroutine
	forEachTopology(t, func(s stores) {
		var cookies []*http.Cookie
		request := func(store *Store, path string) string {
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
						s.Error(err)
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
			request(s.writer, step[0])
			if user := request(s.reader, "/"); user != step[1] {
				s.Errorf("after %s, the user is %q", step[0], user)
			}
		}
	})
}
