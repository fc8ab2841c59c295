package main

import (
	"errors"
	"net/http"

	"github.com/inelpandzic/imdgo"
)

// seenCookie has a bookmark for everything that the user has seen.
const seenCookie = "seen"

// sessions lets each user see their own changes, although a load balancer sends every request to
// another instance. The response carries a bookmark, and the next request brings it back. An instance
// that has not received everything yet waits, usually for less than a millisecond.
func sessions(cache *imdgo.Cache, products *imdgo.Map[string, Product], next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if cookie, err := r.Cookie(seenCookie); err == nil {
			// An invalid bookmark is from a cluster that has lost all its entries. The request does
			// without it.
			seen, err := imdgo.ParseBookmark(cookie.Value)
			if err == nil {
				// This read waits. From then on all local reads on this instance see as much.
				_, err = products.GetEntry(r.Context(), "", imdgo.After(seen))
			}
			if err != nil && !errors.Is(err, imdgo.ErrNotFound) && !errors.Is(err, imdgo.ErrInvalid) {
				fail(w, err)
				return
			}
		}
		next.ServeHTTP(&sessionWriter{ResponseWriter: w, cache: cache}, r)
	})
}

// sessionWriter adds the cookie to a response as late as possible, so that the bookmark covers what
// the handler has done.
type sessionWriter struct {
	http.ResponseWriter
	cache *imdgo.Cache
	done  bool
}

// WriteHeader implements http.ResponseWriter.
func (w *sessionWriter) WriteHeader(status int) {
	if !w.done {
		w.done = true
		http.SetCookie(w, &http.Cookie{Name: seenCookie, Value: w.cache.Bookmark().String(), Path: "/", HttpOnly: true})
	}
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w *sessionWriter) Write(b []byte) (int, error) {
	if !w.done {
		w.WriteHeader(http.StatusOK)
	}
	return w.ResponseWriter.Write(b)
}
