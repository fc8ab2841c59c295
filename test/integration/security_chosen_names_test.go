package integration

import (
	"testing"
	"testing/synctest"

	"github.com/inelpandzic/imdgo"
)

// collidesWithAda has the same XXH64 as "ada".
const collidesWithAda = "8mhxeaaaaaaaaaaaaapka1nj"

func TestChosenTagDeletesNoOtherEntries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cache := newSingleNode(t)
		m := open[string, int](t, cache, "sessions", imdgo.Authoritative(), tagsFromKey)
		ok(t, m.Set(ctx, "ada/phone", 1))
		ok(t, cache.DeleteTags(ctx, collidesWithAda))
		wantResults(t, readLatest(m, "ada/phone"), "1")
	})
}

func TestAllYieldsCollidingKeys(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := openPartitioned[int](t, newSingleNode(t), "m")
		ok(t, m.SetMany(ctx, valuesFor([]string{"ada", collidesWithAda}, 1)))
		var keys []string
		for item, err := range m.All(ctx) {
			ok(t, err)
			keys = append(keys, item.Key)
		}
		if len(keys) != 2 {
			t.Errorf("All yields %q, want both keys", keys)
		}
	})
}
