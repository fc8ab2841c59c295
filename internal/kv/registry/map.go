package registry

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/telemetry/logqueue"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// openMaps holds the maps that this process has opened. A handle, which is the result of one open call, is never
// closed, so the set only grows.
type openMaps struct {
	log        hclog.Logger
	logLimiter *logqueue.Limiter
	wake       chan struct{} // signals the reconciler that changed is not empty

	mu      sync.Mutex
	all     map[fsm.MapID]*Map
	changed map[*Map]bool // maps whose declaration has changed since the reconciler last checked
}

// get returns a map, and adds it if necessary.
func (s *openMaps) get(id fsm.MapID, metadata *metadataGroup) *Map {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all[id] == nil {
		s.all[id] = &Map{id: id, metadata: metadata, set: s}
	}
	return s.all[id]
}

// takeChanged returns the maps that have changed since the last call of takeChanged or takeAll.
func (s *openMaps) takeChanged() []*Map {
	s.mu.Lock()
	defer s.mu.Unlock()
	changed := slices.Collect(maps.Keys(s.changed))
	clear(s.changed)
	return changed
}

// takeAll is like takeChanged, but returns the unchanged maps too.
func (s *openMaps) takeAll() []*Map {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.changed)
	return slices.Collect(maps.Values(s.all))
}

// has reports whether this process has opened a map.
func (s *openMaps) has(id fsm.MapID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all[id] != nil
}

func (s *openMaps) ids() []fsm.MapID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.all))
}

// mismatched returns the existing maps that this process has opened only with another type.
func (s *openMaps) mismatched(replicas Replicas) (existing []fsm.MapID) {
	for _, own := range s.ids() {
		known, exists := replicas.TypeOf(own.Name)
		id := fsm.MapID{Name: own.Name, Type: known}
		if exists && id != own && !s.has(id) {
			existing = append(existing, id)
		}
	}
	return existing
}

// A Map combines this process's handles of one map, and registers them with the metadata group. The exported methods
// accept a nil Map, which stands for a tool's handle that declares nothing.
type Map struct {
	id       fsm.MapID // identifies the map in the metadata group
	metadata *metadataGroup
	set      *openMaps

	// declaration holds the options and schema versions of all handles. It is nil until the map counts as
	// open. Its Process field is not set; register fills that in. Writers hold openMaps.mu.
	declaration atomic.Pointer[command.Declaration]
	hasOptions  atomic.Bool // whether declaration has any options, which every write needs to know
}

// declare adds options and schema versions to the declaration.
func (m *Map) declare(options []command.Option, schemas ...uint32) {
	m.set.mu.Lock()
	defer m.set.mu.Unlock()
	var next command.Declaration
	previous := m.declaration.Load()
	if previous != nil {
		next = *previous
	}
	merged := next.Options.With(options...)
	m.warnOfConflicts(next.Options, merged)
	next.Options = merged
	for _, version := range schemas {
		if !slices.Contains(next.Schemas, version) {
			newest := next.Schemas[max(0, len(next.Schemas)+1-command.MaxSchemas):]
			next.Schemas = append(slices.Clone(newest), version)
		}
	}
	if previous == nil || !sameDeclaration(previous, &next) {
		m.declaration.Store(&next)
		m.hasOptions.Store(!next.Options.IsEmpty())
		m.set.changed[m] = true
		wait.Notify(m.set.wake)
	}
}

// warnOfConflicts logs each option of an earlier handle that a new one replaces.
func (m *Map) warnOfConflicts(earlier, merged command.OptionSet) {
	for _, option := range earlier.List() {
		f := option.Field
		if earlier[f] != merged[f] && m.set.logLimiter.Allow(fmt.Sprintf("option %d\n%s", f, m.id.Name)) {
			m.set.log.Warn("this process opens a map with different options; the last ones apply to all its handles",
				"event", "map_options_conflict", "map", m.id.Name, "option", DescribeOption(merged, f),
				"previous", DescribeOption(earlier, f))
		}
	}
}

// WithOptions returns the target for a write that can create an entry. If any handle of this process declares
// options, a group that has lost them rejects that write, whichever handle makes it.
func (m *Map) WithOptions(t command.Target) command.Target {
	if m.declaresOptions() {
		t.Declared = true
	}
	return t
}

func (m *Map) declaresOptions() bool { return m != nil && m.hasOptions.Load() }

func sameDeclaration(a, b *command.Declaration) bool {
	return a.Options == b.Options && slices.Equal(a.Schemas, b.Schemas)
}

// SchemaInUse reports whether a process that is still a member has the map open with this schema
// version, according to the local replica of the metadata group. It does not wait for other nodes.
func (m *Map) SchemaInUse(version uint32) bool {
	if m == nil {
		return false
	}
	if own := m.declaration.Load(); own != nil && slices.Contains(own.Schemas, version) {
		return true
	}
	return slices.ContainsFunc(m.registration().Registrants, func(p fsm.Registrant) bool {
		return slices.Contains(p.Schemas, version)
	})
}

func (m *Map) registration() fsm.Registration { return m.metadata.state.Registration(m.id) }

// needsRegistration reports whether the local replica lacks this process's declaration. Even an empty one keeps the
// map from changing its type. That of the default map cannot change, so there it matters only if the map has options.
func (m *Map) needsRegistration(self command.Process) bool {
	d := m.declaration.Load()
	if d == nil {
		return false
	}
	r := m.registration()
	declaresNothing := d.Options.IsEmpty() && len(d.Schemas) == 0
	if m.id.Name == "" && declaresNothing && r.Declared.IsEmpty() {
		return false
	}
	return !slices.ContainsFunc(r.Registrants, func(p fsm.Registrant) bool {
		return p.Process == self && sameDeclaration(&p.Declaration, d)
	})
}

// register submits the declaration, and waits until this node has applied it.
func (m *Map) register(ctx context.Context) error {
	for {
		self := m.metadata.node.Process()
		outcome, err := m.metadata.node.Do(ctx, 0, func(dst []byte, timeout uint64) []byte {
			d := *m.declaration.Load() // loaded only when the operation is queued, so that the newest one wins
			d.Process = self
			return command.AppendRegister(dst, timeout, command.Target{Type: m.id.Type, Name: m.id.Name}, &d)
		})
		switch {
		case err != nil:
			return err
		case outcome.Code != command.Applied:
			return fmt.Errorf("%w: too many processes have the map open", errs.ErrTooLarge)
		case m.metadata.node.Process() == self: // otherwise the node rejoined in the meantime
			return nil
		}
	}
}

// isSettled reports whether the local replica shows the map's options as up to date, in which case a write
// can skip settle. As a side effect, it marks the map as open.
func (m *Map) isSettled() bool {
	if m.declaration.Load() == nil {
		m.declare(nil)
	}
	return m.metadata.replicas.Readable() == nil && !m.isStale()
}

// settle updates the map's options in the metadata group to those of the running processes. Registering
// first also brings this node's view of the members up to date.
func (m *Map) settle(ctx context.Context) error {
	if err := m.register(ctx); err != nil || !m.isStale() {
		return err
	}
	return m.metadata.retireDeparted(ctx)
}

// isStale reports whether the map's options may be out of date: they could change if this process were
// registered, and the processes that have left the cluster were removed.
func (m *Map) isStale() bool {
	r := m.registration()
	self := m.metadata.node.Process()
	if !m.declaration.Load().Options.IsEmpty() && m.needsRegistration(self) {
		return true
	}
	if r.Declared.IsEmpty() {
		return false
	}
	departed := m.metadata.node.Departed()
	return r.Declared != r.DeclaredBy(func(p command.Process) bool { return !departed(p) && !isRestartOf(self, p) })
}

// isRestartOf reports whether self is a restart of p from the same data directory.
func isRestartOf(self, p command.Process) bool {
	return p.Member == self.Member && p.Origin != self.Origin
}
