package main

import (
	"encoding/json"
	"errors"
	"log"
	"net/http"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
)

const (
	maxIDBytes   = 200
	maxBodyBytes = 64 << 10
)

func newHandler(cache *imdgo.Cache, c *catalog) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /products/{id}", func(w http.ResponseWriter, r *http.Request) {
		p, err := c.get(r.Context(), r.PathValue("id"))
		respond(w, p, err)
	})
	mux.HandleFunc("PUT /products/{id}", func(w http.ResponseWriter, r *http.Request) {
		id := r.PathValue("id")
		var p Product
		err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBodyBytes)).Decode(&p)
		valid := len(id) <= maxIDBytes && p.Name != "" && p.Cents >= 0
		if err != nil || !valid {
			http.Error(w, `want a short ID, and a body like {"name": "Assam", "cents": 990}`, http.StatusBadRequest)
			return
		}
		p, err = c.put(r.Context(), id, p)
		respond(w, p, err)
	})

	// Only the probes are public. To serve the console and the metrics on another port, see admin.Serve.
	// admin.Handler also has a /startupz and a /readyz, but those need a cluster, and this service does not.
	startup := newStartupProbe(cache)
	mux.Handle("GET /startupz", startup)
	mux.Handle("GET /readyz", startup)
	mux.Handle("GET /livez", admin.Handler(cache))
	return mux
}

func respond(w http.ResponseWriter, p Product, err error) {
	switch {
	case errors.Is(err, imdgo.ErrNotFound), errors.Is(err, imdgo.ErrTooLarge):
		http.Error(w, "no such product", http.StatusNotFound)
	case err != nil:
		log.Print(err)
		http.Error(w, "the catalog is unavailable; try again", http.StatusServiceUnavailable)
	default:
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(p) // fails only if the client has disconnected
	}
}
