package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/manage/openapi"
	"github.com/inelpandzic/imdgo/monitor"
)

func (h *handler) newEvent(e monitor.Event) openapi.Event {
	if h.hideValues && e.Name == "decode_failed" {
		delete(e.Details, "error") // a custom decoder's error may quote the value
	}
	if name, ok := e.Details["map"]; ok {
		e.Details["map"] = openapi.Escape(name)
	}
	return openapi.Event{
		NodeID:  e.NodeID,
		Time:    e.Time,
		Level:   strings.ToLower(e.Level.String()),
		Name:    e.Name,
		Text:    e.Text,
		Details: e.Details,
	}
}

const (
	eventStream = "text/event-stream"
	// eventsWeight is the estimated maximum size of the event list, in bytes.
	eventsWeight = 1 << 20
	// keepAliveInterval is how often an idle stream sends a comment.
	keepAliveInterval = 15 * time.Second
)

// events serves the recent events, or streams them if the client accepts server-sent events.
func (h *handler) events(w http.ResponseWriter, r *request) error {
	after, err := intParam(r, "after", 0, 0, 1<<62)
	if err != nil {
		return err
	}
	if r.Header.Get("Accept") == eventStream {
		return h.streamEvents(w, r, uint64(after))
	}
	if err := h.reserve(r, eventsWeight); err != nil {
		return err
	}
	found, next, _ := h.manager.Events(uint64(after))
	all := make([]openapi.Event, len(found))
	for i, e := range found {
		all[i] = h.newEvent(e)
	}
	return writeJSON(w, map[string]any{"events": all, "next": fmt.Sprint(next)})
}

// streamEvents sends events as server-sent events. A client resumes by passing the last event ID in the
// Last-Event-ID header or the "after" parameter.
func (h *handler) streamEvents(w http.ResponseWriter, r *request, after uint64) error {
	if id, err := strconv.ParseUint(r.Header.Get("Last-Event-ID"), 10, 64); err == nil {
		after = id
	}
	if !h.streams.TryAcquire(1) {
		return problem{
			Status: http.StatusServiceUnavailable,
			Detail: fmt.Sprintf("too many event streams: the maximum is %d", maxStreams),
			retry:  true,
		}
	}
	defer h.streams.Release(1)
	shutdown := h.shutdownOf(r.server)
	w.Header().Set("Content-Type", eventStream)
	w.Header().Set("X-Accel-Buffering", "no") // otherwise nginx holds events until its buffer is full
	w.WriteHeader(http.StatusOK)
	control := http.NewResponseController(w)
	for r.Method != http.MethodHead && h.checkOpen() == nil {
		if _, _, err := h.authorize(r.Request, reader); err != nil {
			return nil // the token is no longer valid
		}
		_ = control.SetWriteDeadline(time.Now().Add(responseTimeout)) // disconnects slow clients
		found, next, changed := h.manager.Events(after)
		err := h.writeEvents(w, found, next)
		if err == nil {
			err = control.Flush()
		}
		if err != nil {
			return nil // the client has disconnected
		}
		after = next
		ok := h.awaitEvent(r.Context(), changed, shutdown)
		if !ok {
			return nil
		}
	}
	return nil
}

// writeEvents writes a batch of events, encoding one at a time to bound memory. Only the last event carries
// an ID, so a client that is disconnected in the middle of the batch resumes from its start. An empty batch
// is written as a keep-alive comment.
func (h *handler) writeEvents(w io.Writer, events []monitor.Event, next uint64) error {
	if len(events) == 0 {
		_, err := io.WriteString(w, ": alive\n\n")
		return err
	}
	for i, e := range events {
		b, err := json.Marshal(h.newEvent(e))
		if err != nil {
			return err
		}
		id := ""
		if i == len(events)-1 {
			id = fmt.Sprintf("id: %d\n", next)
		}
		if _, err := fmt.Fprintf(w, "%sevent: %s\ndata: %s\n\n", id, e.Name, b); err != nil {
			return err
		}
	}
	return nil
}

// shutdownOf returns a channel that is closed when server shuts down, or nil if server is nil. Shutdown cancels no
// request, so it would otherwise wait for an event stream until its own deadline.
func (h *handler) shutdownOf(server *http.Server) <-chan struct{} {
	if server == nil {
		return nil
	}
	stored, isKnown := h.shutdowns.LoadOrStore(server, make(chan struct{}))
	shutdown := stored.(chan struct{})
	if !isKnown {
		server.RegisterOnShutdown(sync.OnceFunc(func() { close(shutdown) })) // each call of Shutdown runs it
	}
	return shutdown
}

// awaitEvent waits for the next event, or until a keep-alive is due. It returns false if the stream must
// close.
func (h *handler) awaitEvent(ctx context.Context, changed, shutdown <-chan struct{}) bool {
	timer := time.NewTimer(keepAliveInterval)
	defer timer.Stop()
	select {
	case <-changed:
	case <-timer.C:
	case <-ctx.Done():
		return false
	case <-shutdown:
		return false
	}
	return true
}

const (
	defaultSpan = time.Hour
	defaultStep = 10
	// maxPoints is the maximum number of samples per series in a response.
	maxPoints = 720
)

func (h *handler) series(w http.ResponseWriter, r *request) error {
	now := h.manager.Now().Unix()
	to, err := intParam(r, "to", now, 0, 1<<40)
	if err != nil {
		return err
	}
	from, err := intParam(r, "from", to-int64(defaultSpan/time.Second), 0, 1<<40)
	if err != nil {
		return err
	}
	step, err := intParam(r, "step", defaultStep, 1, 3600)
	if err != nil {
		return err
	}
	if to < from || (to-from)/step > maxPoints {
		return invalid("invalid range [%d, %d] with step %ds: start must not be after end, and at most %d steps are "+
			"allowed", from, to, step, maxPoints)
	}
	all := []openapi.Series{}
	scope := openapi.Unescape(r.query.Get("scope"))
	for _, s := range h.manager.History(time.Unix(from, 0), time.Unix(to, 0), time.Duration(step)*time.Second) {
		matchesName := !r.query.Has("name") || r.query.Get("name") == s.Stat
		matchesScope := !r.query.Has("scope") || scope == s.Scope
		if !matchesName || !matchesScope {
			continue
		}
		out := openapi.Series{Name: s.Stat, Scope: openapi.Escape(s.Scope)}
		for _, p := range s.Points {
			out.Timestamps = append(out.Timestamps, p.At.Unix())
			out.Min = append(out.Min, p.Min)
			out.Mean = append(out.Mean, p.Mean)
			out.Max = append(out.Max, p.Max)
		}
		all = append(all, out)
	}
	return writeJSON(w, map[string]any{"step": step, "series": all})
}
