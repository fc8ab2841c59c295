package readme

import (
	"context"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
)

var db = map[string]int{"tea": 3}

func queryPrice(_ context.Context, item string) (int, error) { return db[item], nil }

func updatePrice(_ context.Context, item string, price int) error {
	db[item] = price
	return nil
}

// check runs after the README's code, with its variables.
func check(t *testing.T, prices *imdgo.Map[string, int], price int, err error) {
	if price != 3 || err != nil {
		t.Fatalf("got %d, %v; want 3", price, err)
	}
	price, err = prices.GetOrLoad(t.Context(), "tea", queryPrice)
	if price != 4 || err != nil {
		t.Errorf("GetOrLoad() after the invalidation = %d, %v; want 4", price, err)
	}
	ttl, found := prices.TTL("offer")
	if !found || ttl.Round(time.Minute) != time.Minute {
		t.Errorf("TTL() = %v, %v; want about a minute", ttl, found)
	}
}
