package admin

import (
	"context"
	"fmt"
	"net/http"

	"github.com/inelpandzic/imdgo/internal/manage"
)

// probe returns a handler that responds with 200 if check returns nil, and otherwise with 503 and the
// reason.
func (h *handler) probe(check func(context.Context) error) func(http.ResponseWriter, *request) error {
	return func(w http.ResponseWriter, r *request) error {
		format := r.query.Get("format")
		if format != "" && format != "json" && format != "text" {
			return invalid("invalid format %.40q: must be text or json", format)
		}
		// A caller that gives up sooner, as Kubernetes does by default, must not change what the check records.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), manage.ProbeTimeout)
		defer cancel()
		status := http.StatusOK
		reason := ""
		if err := check(ctx); err != nil {
			status = http.StatusServiceUnavailable
			reason = err.Error()
		}
		if format == "json" {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(status)
			return writeJSON(w, map[string]any{"ok": status == http.StatusOK, "reason": reason})
		}
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		w.WriteHeader(status)
		text := "ok\n"
		if reason != "" {
			text = "not ok: " + reason + "\n"
		}
		_, err := fmt.Fprint(w, text)
		return err
	}
}

// checkAlive returns an error if the process must be restarted. It never depends on other nodes.
func (h *handler) checkAlive(context.Context) error { return h.checkOpen() }

// checkStarted returns an error until the node has started.
func (h *handler) checkStarted(ctx context.Context) error { return h.manager.Probes.CheckStarted(ctx) }

// checkReady returns an error if the node should receive no traffic.
func (h *handler) checkReady(ctx context.Context) error { return h.manager.Probes.CheckReady(ctx) }

// checkWritable returns an error if writes would fail.
func (h *handler) checkWritable(ctx context.Context) error { return h.manager.WaitWritable(ctx) }
