package docs

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alexedwards/scs/v2"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/contrib/sessionstore"
	"github.com/inelpandzic/imdgo/imdgotest"
	"github.com/inelpandzic/imdgo/test/system/docs/newvisitors"
)

func TestCrawlerDoesNotStopLogins(t *testing.T) {
	manager := scs.New() // outside the bubble, because it starts a goroutine that never ends
	synctest.Test(t, func(t *testing.T) {
		cluster := imdgotest.NewCluster(t, 1)
		cache := cluster.Leader().Cache
		store := must(sessionstore.New(cache, "sessions", imdgo.MaxEntries(200)))
		manager.Store = store
		visitors := must(newvisitors.NewVisitors(cache, manager))
		request := func(ip, token string, handle func(context.Context) error) string {
			session := must(manager.Load(ctx, token))
			if !must(visitors.Admit(session, ip)) {
				return ""
			}
			check(handle(session))
			manager.Put(session, "csrf", "4711")
			token, _, err := manager.Commit(session)
			check(err)
			return token
		}
		view := func(context.Context) error { return nil }
		for range 200 {
			request("crawler", "", view)
			request("crawler", "", manager.Destroy) // resets the deadline, as RenewToken does
		}
		token := request("ada", request("ada", "", view), visitors.LogIn)
		request("ada", token, view)

		cluster.Advance(11 * time.Minute)
		left := must(store.AllCtx(ctx))
		want(t, "sessions", len(left), 1)
		want(t, "Ada is logged in", left[token] != nil, true)
	})
}
