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
		id := r.PathValue("id")
		if len(id) > maxIDBytes {
			respond(w, Product{}, imdgo.ErrNotFound)
			return
		}
		p, err := c.get(r.Context(), id)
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

	// Without options, the handler serves only the probes. For the console and the metrics, see admin.Serve.
	probes := admin.Handler(cache)
	mux.Handle("GET /startupz", probes)
	mux.Handle("GET /readyz", probes)
	mux.Handle("GET /livez", probes)
	return mux
}

func respond(w http.ResponseWriter, p Product, err error) {
	switch {
	case errors.Is(err, imdgo.ErrNotFound):
		http.Error(w, "no such product", http.StatusNotFound)
	case err != nil:
		log.Print(err)
		http.Error(w, "the catalog is unavailable; try again", http.StatusServiceUnavailable)
	default:
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(p) // fails only if the client has disconnected
	}
}
