package kv

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// openMaps holds the maps that this process has opened. A handle, which is the [Map] returned by one open
// call, is never closed, so the set only grows.
type openMaps struct {
	wake chan struct{} // signals the reconciler that changed is not empty

	mu      sync.Mutex
	all     map[fsm.MapID]*openMap
	changed map[*openMap]bool // maps whose declaration has changed since the reconciler last checked
}

// An openMap combines this process's handles of one map, and registers them with the metadata group.
type openMap struct {
	store *Store
	id    fsm.MapID // identifies the map in the metadata group
	// declaration holds the options and schema versions of all handles. It is nil until the map counts as
	// open. Its Process field is not set; register fills that in. Writers hold openMaps.mu.
	declaration atomic.Pointer[command.Declaration]
	hasOptions  atomic.Bool // whether declaration has any options, which every write needs to know
}

// open adds the handle's options and schema version to this process's declaration for the map. kind is the
// map's type in the metadata group.
func (m *Map) open(kind command.MapType, options []command.Option) *openMap {
	m.opened = m.Store.openMap(fsm.MapID{Name: m.Name, Type: kind})
	// Every process opens the default map before the program can set its options. Registering that first
	// handle, which has no options, would reset the map's options during a restart. It therefore counts as
	// open only from its first write.
	switch {
	case m.Schema.Versioned:
		m.opened.declare(options, m.Schema.SchemaVersion)
	case m.Name != "" || len(options) > 0:
		m.opened.declare(options)
	}
	return m.opened
}

// openMap returns the state that the handles of a map share.
func (s *Store) openMap(id fsm.MapID) *openMap {
	s.openMaps.mu.Lock()
	defer s.openMaps.mu.Unlock()
	if s.openMaps.all[id] == nil {
		s.openMaps.all[id] = &openMap{store: s, id: id}
	}
	return s.openMaps.all[id]
}

// declare adds options and schema versions to the declaration.
func (o *openMap) declare(options []command.Option, schemas ...uint32) {
	maps := &o.store.openMaps
	maps.mu.Lock()
	defer maps.mu.Unlock()
	var next command.Declaration
	previous := o.declaration.Load()
	if previous != nil {
		next = *previous
	}
	merged := next.Options.With(options...)
	o.warnOfConflicts(next.Options, merged)
	next.Options = merged
	for _, version := range schemas {
		if !slices.Contains(next.Schemas, version) {
			newest := next.Schemas[max(0, len(next.Schemas)+1-command.MaxSchemas):]
			next.Schemas = append(slices.Clone(newest), version)
		}
	}
	if previous == nil || !sameDeclaration(previous, &next) {
		o.declaration.Store(&next)
		o.hasOptions.Store(!next.Options.IsEmpty())
		maps.changed[o] = true
		wait.Notify(maps.wake)
	}
}

// warnOfConflicts logs each option of an earlier handle that a new one replaces.
func (o *openMap) warnOfConflicts(earlier, merged command.OptionSet) {
	for _, option := range earlier.List() {
		f := option.Field
		if earlier[f] != merged[f] && o.store.LogLimiter.Allow(fmt.Sprintf("option %d\n%s", f, o.id.Name)) {
			o.store.Log.Warn("this process opens a map with different options; the last ones apply to all its handles",
				"event", "map_options_conflict", "map", o.id.Name, "option", DescribeOption(merged, f),
				"previous", DescribeOption(earlier, f))
		}
	}
}

// withOptions returns the target for a write that can create an entry. If any handle of this process declares
// options, a group that has lost them rejects that write, whichever handle makes it. o may be nil.
func (o *openMap) withOptions(t command.Target) command.Target {
	if o != nil && o.hasOptions.Load() {
		t.Declared = true
	}
	return t
}

func sameDeclaration(a, b *command.Declaration) bool {
	return a.Options == b.Options && slices.Equal(a.Schemas, b.Schemas)
}

// SchemaInUse reports whether a process that is still a member has the map open with this schema
// version, according to the local replica of the metadata group. It does not wait for other nodes.
func (m *Map) SchemaInUse(version uint32) bool {
	if m.opened == nil {
		return false
	}
	if own := m.opened.declaration.Load(); own != nil && slices.Contains(own.Schemas, version) {
		return true
	}
	return slices.ContainsFunc(m.opened.registration().Registrants, func(p fsm.Registrant) bool {
		return slices.Contains(p.Schemas, version)
	})
}

func (o *openMap) registration() fsm.Registration {
	return o.store.node.MetadataState().Registration(o.id)
}

// needsRegistration reports whether the local replica lacks this process's declaration. A declaration
// without options and schema versions needs to be registered only if the map currently has declared
// options.
func (o *openMap) needsRegistration(self command.Process) bool {
	d, r := o.declaration.Load(), o.registration()
	if d == nil || d.Options.IsEmpty() && len(d.Schemas) == 0 && r.Declared.IsEmpty() {
		return false
	}
	return !slices.ContainsFunc(r.Registrants, func(p fsm.Registrant) bool {
		return p.Process == self && sameDeclaration(&p.Declaration, d)
	})
}

// register submits the declaration, and waits until this node has applied it.
func (o *openMap) register(ctx context.Context) error {
	for n := o.store.node; ; {
		self := n.Process()
		outcome, err := n.Do(ctx, 0, func(dst []byte, timeout uint64) []byte {
			d := *o.declaration.Load() // loaded only when the operation is queued, so that the newest one wins
			d.Process = self
			return command.AppendRegister(dst, timeout, command.Target{Type: o.id.Type, Name: o.id.Name}, &d)
		})
		switch {
		case err != nil:
			return err
		case outcome.Code != command.Applied:
			return fmt.Errorf("%w: too many processes have the map open", errs.ErrTooLarge)
		case n.Process() == self: // otherwise the node rejoined in the meantime
			return nil
		}
	}
}

// isSettled reports whether the local replica shows the map's options as up to date, in which case a write
// can skip settle. As a side effect, it marks the map as open.
func (o *openMap) isSettled() bool {
	if o.declaration.Load() == nil {
		o.declare(nil)
	}
	return o.store.node.Readiness.Readable() == nil && !o.isStale()
}

// settle updates the map's options in the metadata group to those of the running processes. Registering
// first also brings this node's view of the members up to date.
func (o *openMap) settle(ctx context.Context) error {
	if err := o.register(ctx); err != nil || !o.isStale() {
		return err
	}
	return o.store.retireDeparted(ctx)
}

// retireDeparted retires the processes that are no longer members.
func (s *Store) retireDeparted(ctx context.Context) error {
	processes := processesOf(s.node.MetadataState().Registrations())
	return s.retire(ctx, processes, s.node.Departed())
}

// isStale reports whether the map's options may be out of date: they could change if this process were
// registered, and the processes that have left the cluster were removed.
func (o *openMap) isStale() bool {
	r, self := o.registration(), o.store.node.Process()
	if !o.declaration.Load().Options.IsEmpty() && o.needsRegistration(self) {
		return true
	}
	if r.Declared.IsEmpty() {
		return false
	}
	departed := o.store.node.Departed()
	return r.Declared != r.DeclaredBy(func(p command.Process) bool { return !departed(p) && !isRestartOf(self, p) })
}

// isRestartOf reports whether self is a restart of p from the same data directory.
func isRestartOf(self, p command.Process) bool {
	return p.Member == self.Member && p.Origin != self.Origin
}

// processesOf returns the processes that have any map open.
func processesOf(all map[fsm.MapID]fsm.Registration) (processes []command.Process) {
	seen := make(map[command.Process]bool)
	for _, r := range all {
		for _, p := range r.Registrants {
			if !seen[p.Process] {
				seen[p.Process], processes = true, append(processes, p.Process)
			}
		}
	}
	return processes
}

// retire removes the processes that match isDeparted from all registrations. It removes them in a single
// operation. Otherwise a map's options could change several times, as each process is removed.
func (s *Store) retire(ctx context.Context, processes []command.Process, isDeparted func(command.Process) bool) error {
	var departed []command.Process
	for _, p := range processes {
		if isDeparted(p) && len(departed) < maxRetired {
			departed = append(departed, p)
		}
	}
	if len(departed) == 0 {
		return nil
	}
	_, err := s.node.Do(ctx, 0, func(dst []byte, timeout uint64) []byte {
		return command.AppendRetire(dst, timeout, departed)
	})
	return err
}

// maxRetired is the maximum number of processes in a Retire operation. It keeps the operation within the
// size limit of a node with the smallest memory budget.
const maxRetired = 128

// pushOptions sends a partitioned map's effective options to partition p, with the limits divided by the
// number of partitions n.
func (s *Store) pushOptions(ctx context.Context, id fsm.MapID, p *partition.Partition, n int) error {
	cluster := s.node.Cluster()
	options, index := s.node.MetadataState().OptionsAt(id)
	if cluster == 0 || cluster != s.node.Cluster() {
		return fmt.Errorf("%w: node is joining a cluster", errs.ErrNoLeader)
	}
	target := command.Target{Type: id.Type.EntryType(), Name: id.Name}
	at := command.Revision{Cluster: cluster, Index: index}
	_, err := p.Do(ctx, 0, func(dst []byte, timeout uint64) []byte {
		return command.AppendSetOptions(dst, timeout, target, at, splitLimits(options, n))
	})
	return err
}

// Configure overrides options of an existing map. Without options, it removes all overrides.
func (s *Store) Configure(ctx context.Context, name string, options []command.Option) (err error) {
	errMissing := fmt.Errorf("%w: map does not exist", errs.ErrNotFound)
	table := s.node.Find(name)
	if table == nil || command.IsInternal(name) {
		return errMissing
	}
	known, ok := table.Kind()
	if !ok {
		return fmt.Errorf("%w: map does not exist yet: it is created by its first write", errs.ErrNotFound)
	}
	var parts []*partition.Partition
	if known.IsPartitioned() {
		if parts, err = s.node.Partitions().Open(ctx); err != nil {
			return err
		}
		if err := checkLimits(options, len(parts)); err != nil {
			return err
		}
	}
	// Apply any outstanding registration or retirement first. If it were applied after the override, it
	// would change the declared values, which cancels the override.
	id := fsm.MapID{Name: table.Name(), Type: known}
	if o := s.openMap(id); o.needsRegistration(s.node.Process()) {
		if err := o.register(ctx); err != nil {
			return errs.NotSent(err)
		}
	}
	if err := s.retireDeparted(ctx); err != nil {
		return errs.NotSent(err)
	}
	outcome, err := s.node.Do(ctx, 0, func(dst []byte, timeout uint64) []byte {
		target := command.Target{Type: known, Name: name}
		return command.AppendOverride(dst, timeout, target, command.OptionSet{}.With(options...))
	})
	if err != nil {
		return errs.NotSent(err)
	}
	if outcome.Code != command.Applied {
		return errMissing
	}
	return errors.Join(panics.ForEach(parts, func(_ int, p *partition.Partition) error {
		return errs.NotSent(s.pushOptions(ctx, id, p, len(parts)))
	})...)
}
