package manage

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/status"
	"github.com/inelpandzic/imdgo/internal/status/history"
	"github.com/inelpandzic/imdgo/monitor"
)

// Manager carries out the requests of operators.
type Manager struct{ cache *status.Status }

// New returns the manager of a node.
func New(s *status.Status) *Manager { return &Manager{s} }

// AddEvent implements Cache.
func (m *Manager) AddEvent(level slog.Level, name, text string, details map[string]string) {
	defer panics.Catch(m.cache.Fail)
	args := []any{"event", name}
	for _, key := range slices.Sorted(maps.Keys(details)) {
		args = append(args, key, details[key])
	}
	switch {
	case level >= slog.LevelError:
		m.cache.Log.Error(text, args...)
	case level >= slog.LevelWarn:
		m.cache.Log.Warn(text, args...)
	default:
		m.cache.Log.Info(text, args...)
	}
}

// Events implements Cache.
func (m *Manager) Events(after uint64) (events []monitor.Event, newest uint64, changed <-chan struct{}) {
	events, newest, changed = m.cache.EventsAfter(after)
	slices.SortStableFunc(events, func(a, b monitor.Event) int { return a.Time.Compare(b.Time) })
	return events, newest, changed
}

// Now implements Cache.
func (m *Manager) Now() time.Time {
	defer panics.Catch(m.cache.Fail)
	return m.cache.Config.Clock.Now()
}

// Writable implements Cache.
func (m *Manager) Writable(ctx context.Context) (err error) {
	defer errs.Catch(m.cache.Fail, &err)
	return errs.Wrap("checking writes", "", m.cache.Node.Writable(ctx))
}

// History implements Cache.
func (m *Manager) History(from, to time.Time, step time.Duration) []history.Series {
	defer panics.Catch(m.cache.Fail)
	return m.cache.Reports.History.Read(from, to, step)
}

// Recover is for a cluster that has lost its majority.
func (c *Manager) Recover(ctx context.Context) (err error) {
	defer errs.Catch(c.cache.Fail, &err)
	return errs.Wrap("recovering the cluster", "", c.cache.Node.Recover(ctx))
}

// TransferLeadership makes another node the leader.
func (c *Manager) TransferLeadership(ctx context.Context, to string) error {
	return c.steer(ctx, "transferring the leadership", to, (*membership.Steering).TransferLeadership)
}

// Drain takes a member out of service before its process ends.
func (c *Manager) Drain(ctx context.Context, member string) error {
	return c.steer(ctx, "draining "+member, member, (*membership.Steering).Drain)
}

// Remove removes a member whose process has ended for good.
func (c *Manager) Remove(ctx context.Context, member string) error {
	return c.steer(ctx, "removing "+member, member, (*membership.Steering).Remove)
}

func (c *Manager) steer(ctx context.Context, what, member string,
	do func(m *membership.Steering, ctx context.Context, member string) error) (err error) {
	defer errs.Catch(c.cache.Fail, &err)
	return errs.Wrap(what, "", c.cache.Node.Steer(ctx, func(m *membership.Steering, ctx context.Context) error {
		return do(m, ctx, member)
	}))
}

// Configure changes the options of a map on all nodes.
func (c *Manager) Configure(ctx context.Context, name string, s kv.MapOptions) (err error) {
	defer errs.Catch(c.cache.Fail, &err)
	const what = "changing the options"
	if s.Err != nil {
		return errs.Wrap(what, name, s.Err)
	}
	if s.Read != (node.Guarantee{}) || s.Idle != 0 || s.RefreshAfter != 0 {
		return errs.Wrap(what, name, errs.Invalidf("a consistency, MaxIdle and RefreshAfter belong to a Map of one process: "+
			"pass them to OpenMap"))
	}
	return errs.Wrap(what, name, c.cache.Store.Configure(ctx, name, s.Declare))
}

// Drop removes the map with this name and its options from all nodes, and frees its memory.
func (c *Manager) Drop(ctx context.Context, name string) (err error) {
	defer errs.Catch(c.cache.Fail, &err)
	if err := kv.CheckName(name); err != nil {
		return err
	}
	encode := func(dst []byte, timeout uint64) []byte { return command.AppendDrop(dst, timeout, name) }
	var results []error
	if c.cache.Node.Partitions().All() != nil { // a call may have used the name for a partitioned map a moment ago
		results = kv.ForEach(c.cache.Node.Partitions().All(), func(_ int, p *partition.Partition) error {
			_, err := p.Do(ctx, 0, encode)
			return err
		})
	}
	if errors.Join(results...) == nil { // else the name stays, and Drop can be called again
		_, err = c.cache.Node.Do(ctx, 0, encode)
		results = append(results, err)
	}
	return errs.Wrap("dropping", name, errors.Join(results...))
}
