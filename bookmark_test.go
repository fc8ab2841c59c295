package imdgo_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
)

func TestTextsThatAreNoTokens(t *testing.T) {
	for _, text := range []string{"", "x", "1-2", "0123456789abcdef", "0123456789abcdef-", "0123456789ABCDEF-1",
		"0123456789abcdef-+1",
		"0123456789abcdef-01", "0123456789abcdef-1 ", " 0123456789abcdef-1", "0123456789abcdef-18446744073709551616",
		"\xff\n", strings.Repeat("0", 1<<20)} {
		if token, err := imdgo.ParseBookmark(text); !errors.Is(err, imdgo.ErrInvalid) || token != (imdgo.Bookmark{}) ||
			len(err.Error()) > 200 {
			t.Errorf("%.50q: token %v, error %.300v", text, token, err)
		}
	}
	if token, err := imdgo.ParseBookmark(imdgo.Bookmark{}.String()); err != nil || token != (imdgo.Bookmark{}) {
		t.Errorf("the zero Token: %v, %v", token, err)
	}
}

func TestInvalidReadOptions(t *testing.T) {
	cache, err := imdgo.New()
	if err != nil {
		t.Fatal(err)
	}
	defer cache.Close()
	if err := cache.Set("k", 1); err != nil {
		t.Fatal(err)
	}
	foreign, err := imdgo.ParseBookmark("0123456789abcdef-1")
	if err != nil {
		t.Fatal(err)
	}
	m, err := imdgo.OpenMap[string, any](cache, "")
	if err != nil {
		t.Fatal(err)
	}
	for name, opts := range map[string][]imdgo.ReadOption{
		"negative staleness":         {imdgo.MaxStaleness(-time.Second)},
		"unknown consistency":        {imdgo.Consistency(9)},
		"token of another cluster":   {imdgo.After(foreign)},
		"tokens of several clusters": {imdgo.After(foreign), imdgo.After(cache.Bookmark())},
		"nil":                        {nil},
	} {
		if _, err := m.GetEntry(t.Context(), "k", opts...); !errors.Is(err, imdgo.ErrInvalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
	all := []imdgo.ReadOption{imdgo.Eventual, imdgo.Linearizable, imdgo.MaxStaleness(time.Hour),
		imdgo.After(cache.Bookmark()), imdgo.After(imdgo.Bookmark{})}
	if e, err := m.GetEntry(t.Context(), "k", all...); err != nil || e.Value != int64(1) {
		t.Errorf("all options together: %v, %v", e.Value, err)
	}
}

// Tokens come back from the users of a service.
func FuzzParseToken(f *testing.F) {
	f.Add("0123456789abcdef-1")
	f.Add("0123456789abcdef-0-fwAAAAAAAAA")
	f.Fuzz(func(t *testing.T, text string) {
		if token, err := imdgo.ParseBookmark(text); err == nil && token.String() != text {
			t.Errorf("%q was read as %q", text, token)
		}
	})
}
