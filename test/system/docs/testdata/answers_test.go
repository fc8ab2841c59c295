package answers

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/inelpandzic/imdgo/imdgotest"
)

func TestAnswerIsCachedUntilItExpiresEvenWithoutAQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3)
		n := c.Followers()[0]
		answers, err := open(n.Cache)
		if err != nil {
			t.Fatal(err)
		}
		// queries reads an answer that is valid for ttl once a second for a minute.
		queries := func(name string, ttl time.Duration) (count int) {
			for range 60 {
				_, err := answers.GetOrLoad(t.Context(), name, func(context.Context, string) (Answer, error) {
					count++
					return Answer{Expires: time.Now().Add(ttl)}, nil
				})
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
			}
			return count
		}
		if got := queries("a", 20500*time.Millisecond); got != 3 {
			t.Errorf("%d queries, want 3", got)
		}
		if got := queries("b", -time.Second); got != 60 {
			t.Errorf("%d queries for an answer that must not be cached, want 60", got)
		}
		c.Isolate(n.Name)
		defer c.Heal()
		time.Sleep(5 * time.Second)
		if got := queries("c", 20500*time.Millisecond); got != 3 {
			t.Errorf("%d queries without a quorum, want 3", got)
		}
	})
}
