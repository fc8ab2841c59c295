package imdgo

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/manage"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/status/history"
	"github.com/inelpandzic/imdgo/monitor"
)

func init() { manage.Of = func(cache any) manage.Cache { return managed{cache.(*Cache)} } }

// managed implements manage.Cache.
type managed struct{ cache *Cache }

// AddEvent implements manage.Cache.
func (m managed) AddEvent(level slog.Level, name, text string, details map[string]string) {
	defer panics.Catch(m.cache.fail)
	args := []any{"event", name}
	for _, key := range slices.Sorted(maps.Keys(details)) {
		args = append(args, key, details[key])
	}
	switch {
	case level >= slog.LevelError:
		m.cache.log.Error(text, args...)
	case level >= slog.LevelWarn:
		m.cache.log.Warn(text, args...)
	default:
		m.cache.log.Info(text, args...)
	}
}

// Events implements manage.Cache.
func (m managed) Events(after uint64) (events []monitor.Event, newest uint64, changed <-chan struct{}) {
	events, newest, changed = m.cache.events(after)
	slices.SortStableFunc(events, func(a, b monitor.Event) int { return a.Time.Compare(b.Time) })
	return events, newest, changed
}

// Now implements manage.Cache.
func (m managed) Now() time.Time {
	defer panics.Catch(m.cache.fail)
	return m.cache.settings.clock.Now()
}

// Writable implements manage.Cache.
func (m managed) Writable(ctx context.Context) (err error) {
	defer forward.Catch(m.cache.fail, &err)
	return wrap("checking writes", "", m.cache.node.Writable(ctx))
}

// History implements manage.Cache.
func (m managed) History(from, to time.Time, step time.Duration) []history.Series {
	defer panics.Catch(m.cache.fail)
	return m.cache.reports.History.Read(from, to, step)
}
