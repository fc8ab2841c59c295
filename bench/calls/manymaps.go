package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
)

// manyMapsRows returns the calls whose cost should not grow with the number of maps. The key and the tags that they
// remove are absent, so that no round has to refill a thousand maps.
func manyMapsRows() []row {
	scaled := func(title string, open func(*fixture, *imdgo.Cache) side) call {
		among := func(maps int) opener {
			return func(f *fixture) side { return open(f, withMaps(f, maps)) }
		}
		return call{title + ", 1,000 maps", stored, among(1000), floor{"the same with 100 maps", among(100)}}
	}
	onCache := func(b body[*imdgo.Cache]) func(*fixture, *imdgo.Cache) side {
		return func(f *fixture, c *imdgo.Cache) side {
			return each(func(*fixture) (*imdgo.Cache, contents) { return c, contents{} }, b)(f)
		}
	}
	invalidate := scaled("Cache.InvalidateTags", onCache(invalidateTags))
	allTagged := tagged.opened("all with tags", tagged.options...)
	return slices.Concat(
		group("many maps", oneAndThree, with([]call{
			scaled("Cache.Stats", onCache(readStats)),
			scaled("DELETE /v1/maps/{map}/entries/{key}", deleteDirectly),
			invalidate,
		}, small.opened("one with tags"))),
		group("many tagged maps", oneAndThree, with([]call{invalidate}, allTagged)),
	)
}

// withMaps returns an instance that has opened n maps, each with one entry. The first map has tags.
func withMaps(f *fixture, n int) *imdgo.Cache {
	c := f.cluster(fmt.Sprint(n, " maps"), budget).caller()
	for i := len(c.Cluster().Maps()); i < n/f.shrink; i++ {
		options := f.mapOptions()
		if i == 0 {
			options = tagged.options
		}
		m := must(imdgo.OpenMap[string, record](c, fmt.Sprint("map", i), options...))
		check(m.Set(ctx, "key", f.value.(record)))
	}
	return c
}

// deleteDirectly calls the handler without a network, whose constant cost would hide a part of the growth.
func deleteDirectly(_ *fixture, c *imdgo.Cache) side {
	h := admin.Handler(c, admin.WithoutAuth())
	return side{run: func(keys []string) {
		for _, key := range keys {
			w := httptest.NewRecorder()
			h.ServeHTTP(w, httptest.NewRequest(http.MethodDelete, "/v1/maps/map0/entries/"+key, nil))
			checkResponse(w.Result())
		}
	}}
}
