package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/internal/manage/openapi"
	"github.com/inelpandzic/imdgo/monitor"
)

func (h *handler) newEvent(e monitor.Event) openapi.Event {
	if h.hideValues && e.Name == "decode_failed" {
		delete(e.Details, "error") // the error of a type can quote the value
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
	// eventsWeight is about the maximum size of all events in bytes.
	eventsWeight = 1 << 20
	// keepAlive is the time after which a stream without events says that it still lives.
	keepAlive = 15 * time.Second
)

// events returns the last events, or follows them if the client accepts a stream.
func (h *handler) events(w http.ResponseWriter, r *request) error {
	after, err := numberOf(r, "after", 0, 0, 1<<62)
	if err != nil {
		return err
	}
	if r.Header.Get("Accept") == eventStream {
		return h.follow(w, r, uint64(after))
	}
	if err := h.reserve(r, eventsWeight); err != nil {
		return err
	}
	found, next, _ := h.managed.Events(uint64(after))
	all := make([]openapi.Event, len(found))
	for i, e := range found {
		all[i] = h.newEvent(e)
	}
	return writeJSON(w, map[string]any{"events": all, "next": fmt.Sprint(next)})
}

// follow sends events as they arrive, in the format of server-sent events. The ID of each is the
// parameter after, or the header Last-Event-ID, with which the client goes on.
func (h *handler) follow(w http.ResponseWriter, r *request, after uint64) error {
	if id, err := strconv.ParseUint(r.Header.Get("Last-Event-ID"), 10, 64); err == nil {
		after = id
	}
	if !h.streams.TryAcquire(1) {
		return problem{
			Status: http.StatusServiceUnavailable,
			Detail: fmt.Sprintf("%d clients follow the events already", maxStreams),
			retry:  true,
		}
	}
	defer h.streams.Release(1)
	w.Header().Set("Content-Type", eventStream)
	w.Header().Set("X-Accel-Buffering", "no") // else nginx holds events back until its buffer is full
	w.WriteHeader(http.StatusOK)
	control := http.NewResponseController(w)
	for r.Method != http.MethodHead && h.isClosed() == nil {
		if _, _, err := h.authorize(r.Request, reader); err != nil {
			return nil // the token is no longer valid
		}
		_ = control.SetWriteDeadline(time.Now().Add(responseTimeout)) // a slow client is cut off
		found, next, changed := h.managed.Events(after)
		if err := h.send(w, found, next); err != nil || control.Flush() != nil {
			return nil // the client has gone
		}
		after = next
		if !h.awaitChange(r.Context(), changed) {
			return nil
		}
	}
	return nil
}

// send writes events one by one, because all of them together can be large. Only the last one has
// an ID, so a client that has not received all of them asks for all again.
func (h *handler) send(w io.Writer, events []monitor.Event, next uint64) error {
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

// awaitChange waits for the next event, or until the client needs a sign of life. It returns false
// if the stream must end.
func (h *handler) awaitChange(ctx context.Context, changed <-chan struct{}) bool {
	timer := time.NewTimer(keepAlive)
	defer timer.Stop()
	select {
	case <-changed:
	case <-timer.C:
	case <-ctx.Done():
		return false
	case <-h.ending:
		return false
	}
	return true
}

const (
	defaultSpan = time.Hour
	defaultStep = 10
	// maxPoints is the maximum number of periods in a response.
	maxPoints = 720
)

func (h *handler) series(w http.ResponseWriter, r *request) error {
	now := h.managed.Now().Unix()
	to, err := numberOf(r, "to", now, 0, 1<<40)
	if err != nil {
		return err
	}
	from, err := numberOf(r, "from", to-int64(defaultSpan/time.Second), 0, 1<<40)
	if err != nil {
		return err
	}
	step, err := numberOf(r, "step", defaultStep, 1, 3600)
	if err != nil {
		return err
	}
	if to < from || (to-from)/step > maxPoints {
		return invalid("from %d to %d in steps of %d s: from must not be later than to, and there can be %d "+
			"steps at most", from, to, step, maxPoints)
	}
	all, scope := []openapi.Series{}, openapi.Unescape(r.query.Get("scope"))
	for _, s := range h.managed.History(time.Unix(from, 0), time.Unix(to, 0), time.Duration(step)*time.Second) {
		if r.query.Has("name") && r.query.Get("name") != s.Figure || r.query.Has("scope") && scope != s.Of {
			continue
		}
		out := openapi.Series{Name: s.Figure, Scope: openapi.Escape(s.Of)}
		for _, p := range s.Points {
			out.Timestamps = append(out.Timestamps, p.At.Unix())
			out.Min, out.Mean, out.Max = append(out.Min, p.Least), append(out.Mean, p.Mean), append(out.Max, p.Most)
		}
		all = append(all, out)
	}
	return writeJSON(w, map[string]any{"step": step, "series": all})
}
