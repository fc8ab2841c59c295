package local

import (
	"strconv"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo/internal/node"
)

func TestSupersededIsBoundedAndErrsOnTheSafeSide(t *testing.T) {
	var s Superseded
	at := func(i int) node.Moment { return node.Moment{At: time.Unix(int64(1+i), 0)} }
	key := func(i int) Key { return Key{"m", strconv.Itoa(i)} }
	const n = 5 * generationSize
	for i := range n {
		s.Add(key(i), at(i))
		if _, ok := s.Latest(key(-1)); ok && i < 2*generationSize {
			t.Fatalf("after %d keys, another key counts as superseded", i+1)
		}
	}
	for i := range n {
		if got, ok := s.Latest(key(i)); !ok || got.At.Before(at(i).At) {
			t.Fatalf("Latest(%d) = %v, %t; want at least %v", i, got, ok, at(i))
		}
	}
	if _, ok := s.Latest(Key{"other", "0"}); ok {
		t.Error("a key of another map counts as superseded")
	}
	if g := s.maps["m"]; len(g.current)+len(g.previous) > 2*generationSize {
		t.Errorf("it holds %d keys", len(g.current)+len(g.previous))
	}
}
