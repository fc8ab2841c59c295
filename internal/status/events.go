package status

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/telemetry/eventlog"
	"github.com/inelpandzic/imdgo/monitor"
)

// Events yields the events whose Seq is greater than after, in the order in which they arrived at this
// node.
func (s *Status) Events(ctx context.Context, after uint64) iter.Seq[monitor.Event] {
	return func(yield func(monitor.Event) bool) {
		next := after
		for {
			events, newest, changed := s.EventsAfter(next)
			for _, e := range events {
				if !yield(e) {
					return
				}
			}
			next = newest
			if ctx.Err() != nil {
				return
			}
			select {
			case <-changed:
			case <-ctx.Done():
				return
			case <-s.engine.Closing().Done():
				return
			}
		}
	}
}

// EventsAfter returns the events whose Seq is greater than after, and the newest Seq. changed is closed
// when the next event arrives.
func (s *Status) EventsAfter(after uint64) (events []monitor.Event, newest uint64, changed <-chan struct{}) {
	defer panics.Catch(s.engine.Fail)
	found, newest, changed := s.eventLog.Since(after)
	for i, e := range found {
		details := make(map[string]string, len(e.Details)/2)
		for i := 0; i+1 < len(e.Details); i += 2 {
			details[e.Details[i]] = e.Details[i+1]
		}
		events = append(events, monitor.Event{
			Seq:     newest - uint64(len(found)-i-1),
			NodeID:  e.Node,
			Time:    e.At.UTC(),
			Level:   slog.Level(e.Level),
			Name:    e.Name,
			Text:    e.Text,
			Details: details,
		})
	}
	return events, newest, changed
}

// recorder is a logger that also records events. An event is a log line whose first field is "event".
type recorder struct {
	hclog.Logger
	impliedArgs []any // the fields added by With
	events      *eventlog.Log
	now         func() time.Time
	nodeID      func() string // returns the current NodeID
}

// Info implements hclog.Logger.
func (r recorder) Info(msg string, args ...any) {
	r.record(slog.LevelInfo, msg, args)
	r.Logger.Info(msg, args...)
}

// Warn implements hclog.Logger.
func (r recorder) Warn(msg string, args ...any) {
	r.record(slog.LevelWarn, msg, args)
	r.Logger.Warn(msg, args...)
}

// Error implements hclog.Logger.
func (r recorder) Error(msg string, args ...any) {
	r.record(slog.LevelError, msg, args)
	r.Logger.Error(msg, args...)
}

// Named implements hclog.Logger.
func (r recorder) Named(name string) hclog.Logger {
	r.Logger = r.Logger.Named(name)
	return r
}

// With implements hclog.Logger.
func (r recorder) With(args ...any) hclog.Logger {
	r.Logger = r.Logger.With(args...)
	r.impliedArgs = slices.Concat(r.impliedArgs, args)
	return r
}

func (r recorder) record(level slog.Level, msg string, args []any) {
	if len(args) < 2 || args[0] != "event" {
		return // not an event
	}
	e := eventlog.Event{Node: r.nodeID(), At: r.now(), Level: int8(level), Name: fmt.Sprint(args[1]), Text: msg}
	for _, arg := range slices.Concat(args[2:], r.impliedArgs) {
		if t, ok := arg.(time.Time); ok {
			arg = t.UTC().Format(time.RFC3339)
		}
		e.Details = append(e.Details, fmt.Sprint(arg))
	}
	r.events.Add(e)
}
