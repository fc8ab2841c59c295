package jsonv2

import (
	"testing"

	"github.com/inelpandzic/imdgo"
)

func TestCodecEncodesTheWholeValue(t *testing.T) {
	type order struct {
		Item    string
		Omitted string `json:"-"`
	}
	cache, err := imdgo.New()
	if err != nil {
		t.Fatal(err)
	}
	defer cache.Close()
	orders, err := imdgo.OpenMap[int, order](cache, "orders", codec())
	if err != nil {
		t.Fatal(err)
	}
	if err := orders.Set(t.Context(), 1, order{"tea", "note"}); err != nil {
		t.Fatal(err)
	}
	if got, _ := orders.Get(1); got != (order{Item: "tea"}) {
		t.Errorf("got %+v, want only the item", got)
	}
}
