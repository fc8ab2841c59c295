package main

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
)

// maxBody is the maximum size of a request body, in bytes. The cache accepts much
// larger values.
const maxBody = 64 << 10

// maxIDLength keeps a product's tag within the limit of 255 bytes.
const maxIDLength = 200

// handler implements the HTTP API of the service.
type handler struct {
	cache   *imdgo.Cache
	catalog *catalog
	store   *store
}

func newHandler(cache *imdgo.Cache, c *catalog, s *store) http.Handler {
	h := &handler{cache, c, s}
	mux := http.NewServeMux()
	for pattern, handle := range map[string]http.HandlerFunc{
		"GET /products/{id}":        h.get,
		"PUT /products/{id}":        h.put,
		"DELETE /products/{id}":     h.delete,
		"POST /products/{id}/price": h.changePrice,
		"GET /baskets/{ids}":        h.basket,
	} {
		mux.Handle(pattern, readYourWrites(cache, c.products, handle))
	}
	probes := admin.Handler(cache)
	// The rest of the management API is for operators. Serve it on a separate port; see admin.Serve.
	for _, path := range []string{"/startupz", "/readyz", "/livez"} {
		mux.Handle("GET "+path, probes)
	}
	mux.HandleFunc("GET /stats", h.stats)
	return mux
}

func (h *handler) get(w http.ResponseWriter, r *http.Request) {
	p, err := h.catalog.get(r.Context(), r.PathValue("id"))
	respond(w, p, err)
}

func (h *handler) basket(w http.ResponseWriter, r *http.Request) {
	b, err := h.catalog.basket(r.Context(), r.PathValue("ids"))
	respond(w, b, err)
}

func (h *handler) put(w http.ResponseWriter, r *http.Request) {
	if len(r.PathValue("id")) > maxIDLength {
		fail(w, fmt.Errorf("%w: the ID is longer than %d bytes", errBadRequest, maxIDLength))
		return
	}
	p := Product{FreshSeconds: 60}
	if err := decode(w, r, &p); err != nil {
		fail(w, err)
		return
	}
	if p.Name == "" || p.Cents < 0 || p.FreshSeconds < 1 {
		fail(w, fmt.Errorf("%w: name must not be empty, cents must be at least 0, fresh_seconds must be at least 1",
			errBadRequest))
		return
	}
	p, err := h.catalog.put(r.Context(), r.PathValue("id"), p)
	respond(w, p, err)
}

func (h *handler) delete(w http.ResponseWriter, r *http.Request) {
	if err := h.catalog.delete(r.Context(), r.PathValue("id")); err != nil {
		fail(w, err)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

func (h *handler) changePrice(w http.ResponseWriter, r *http.Request) {
	var change struct {
		By int `json:"by"` // cents
	}
	if err := decode(w, r, &change); err != nil {
		fail(w, err)
		return
	}
	p, err := h.catalog.changePrice(r.Context(), r.PathValue("id"), change.By)
	respond(w, p, err)
}

// stats extends the cache's statistics with a state hash. Instances with the same StateIndex have the same
// StateHash. Hashing delays writes by 0.2 µs per entry, so do not request it often from a cache with
// millions of entries.
type stats struct {
	imdgo.Stats
	StateIndex uint64
	StateHash  string // hexadecimal, because JSON numbers are exact only up to 2^53
	StoreReads int64
}

func (h *handler) stats(w http.ResponseWriter, _ *http.Request) {
	s := stats{Stats: h.cache.Stats(), StoreReads: h.store.reads.Load()}
	index, hash := h.cache.StateHash()
	s.StateIndex = index
	s.StateHash = fmt.Sprintf("%016x", hash)
	respond(w, s, nil)
}

func decode(w http.ResponseWriter, r *http.Request, v any) error {
	in := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBody))
	in.DisallowUnknownFields()
	if err := in.Decode(v); err != nil {
		return fmt.Errorf("%w: %w", errBadRequest, err)
	}
	return nil
}

func respond(w http.ResponseWriter, v any, err error) {
	if err != nil {
		fail(w, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(v); err != nil {
		slog.Debug("failed to write response", "error", err)
	}
}
