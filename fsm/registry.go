package fsm

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
)

// maxRegistrants is the maximum number of processes that can register the same map.
const maxRegistrants = 1024

// A MapID identifies a registration. It includes the type, so that a process which opens a name
// with the wrong type does not affect the map.
type MapID struct {
	Name string
	Type command.MapType
}

// A Registration records which processes have a map open, and determines the map's options. It is
// independent of the map's existence. Callers must not modify it.
type Registration struct {
	Registrants []Registrant
	// Declared holds the last declared value of each option. It remains in effect after all processes have
	// been unregistered, for as long as the map exists.
	Declared command.OptionSet
	// HadOptions reports whether the map has had any option since it was last dropped.
	HadOptions bool

	// revision is set only in the state machine of a partition, with which processes do not register. They
	// register with the metadata Raft group, and a SetOptions operation copies the resulting options into
	// the partition's Declared. revision is the position in the metadata group's log at which they were
	// copied.
	revision command.Revision
}

// A Registrant is a process that has a map open.
type Registrant struct {
	command.Declaration
	declaredAt [len(command.OptionSet{})]uint64 // per option; a higher number was declared later
}

// DeclaredBy returns the options that Declared would hold if only the processes for which keep returns true
// were registered.
func (r Registration) DeclaredBy(keep func(command.Process) bool) (options command.OptionSet) {
	var last Registrant
	for i := range r.Registrants {
		p := &r.Registrants[i]
		if !keep(p.Process) {
			continue
		}
		for f, o := range p.Options {
			if o.Valid && p.declaredAt[f] >= last.declaredAt[f] {
				options[f] = o
				last.declaredAt[f] = p.declaredAt[f]
			}
		}
	}
	return options
}

// isDeclared reports whether the map accepts operations that require declared options.
func (r Registration) isDeclared() bool {
	return !r.Declared.IsEmpty() || r.revision != command.Revision{}
}

// A Registry maintains the registrations in the state, and the options of maps that follow from them.
type Registry struct {
	// Writers of state.registrations hold both mutexes, so readers need either, and do not have to wait for the log
	// entry that is being applied.
	mu      sync.RWMutex
	stateMu *sync.Mutex // the machine's mutex
	state   *state
	changes atomic.Uint64
}

// update calls f, which changes the registrations. The caller holds the machine's mutex.
func (reg *Registry) update(f func()) {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	f()
	reg.changes.Add(1)
}

// Registration returns the registration of a map, or the zero value if it has none.
func (reg *Registry) Registration(id MapID) Registration {
	reg.mu.RLock()
	defer reg.mu.RUnlock()
	return reg.state.registrations[id]
}

// Registrations returns all registrations.
func (reg *Registry) Registrations() map[MapID]Registration {
	reg.mu.RLock()
	defer reg.mu.RUnlock()
	return maps.Clone(reg.state.registrations)
}

// Changes returns a counter that increases whenever a registration may have changed.
func (reg *Registry) Changes() uint64 { return reg.changes.Load() }

// OptionsAt atomically returns a map's options and the last applied log index.
func (reg *Registry) OptionsAt(id MapID) (options command.OptionSet, index uint64) {
	reg.stateMu.Lock()
	defer reg.stateMu.Unlock()
	return reg.state.registrations[id].Declared, reg.state.index
}

// TTLChangedAt returns the cluster time at which the TTL of an existing map last changed, or 0 if none has since the
// last installed snapshot.
func (reg *Registry) TTLChangedAt() int64 {
	reg.stateMu.Lock()
	defer reg.stateMu.Unlock()
	return reg.state.ttlChangedAt
}

func idOf(op *command.Op) MapID { return MapID{string(op.Map), op.Type} }

// stateOf returns the state of a map, or nil if it does not exist with that type.
func (reg *Registry) stateOf(id MapID) *mapState {
	if s := reg.state.maps[id.Name]; s != nil && s.mapType == id.Type {
		return s
	}
	return nil
}

// store stores r, after deriving its declared options from its registrants, and applies the
// options to the map. It deletes a registration that is no longer needed.
func (reg *Registry) store(id MapID, r Registration) {
	if len(r.Registrants) > 0 {
		r.Declared = r.DeclaredBy(func(command.Process) bool { return true })
	}
	r.HadOptions = r.HadOptions || !r.Declared.IsEmpty()
	s := reg.stateOf(id)
	if s != nil {
		// A partitioned map exists here before its first registration, which changes the TTL of no entry.
		_, wasRegistered := reg.state.registrations[id]
		previous := s.ttl
		s.setOptions(r)
		if s.ttl != previous && (wasRegistered || s.entries.Len() > 0) {
			reg.state.ttlChangedAt = reg.state.clock
		}
	}
	inUse := len(r.Registrants) > 0 || r.revision != (command.Revision{})
	reg.update(func() {
		if inUse || (s != nil && r.HadOptions) {
			reg.state.registrations[id] = r
		} else {
			delete(reg.state.registrations, id)
		}
	})
}

// register applies a Register operation. It replaces any earlier declaration by the same member or the same
// process in one step, so that the map's options do not change when a node restarts or rejoins with the
// same options.
func (reg *Registry) register(op *command.Op) command.Result {
	id := idOf(op)
	next := Registrant{Declaration: op.Declaration()}
	r := reg.state.registrations[id]
	var previous Registrant
	var others []Registrant
	var last uint64
	for _, p := range r.Registrants {
		last = max(last, slices.Max(p.declaredAt[:]))
		if p.Origin == next.Origin {
			previous = p
		} else if p.Member != next.Member {
			others = append(others, p)
		}
	}
	if len(others) >= maxRegistrants {
		return command.Result{Code: command.TooLarge}
	}
	for f, o := range next.Options {
		if o == previous.Options[f] { // repeating the same value does not make it more recent
			next.declaredAt[f] = previous.declaredAt[f]
		} else if o.Valid {
			next.declaredAt[f] = last + 1
		}
	}
	r.Registrants = append(others, next)
	reg.store(id, r)
	return command.Result{Code: command.Applied}
}

// retire removes processes from all registrations.
func (reg *Registry) retire(retired map[command.Process]bool) {
	isRetired := func(p Registrant) bool { return retired[p.Process] }
	var ids []MapID
	for id, r := range reg.state.registrations {
		if slices.ContainsFunc(r.Registrants, isRetired) {
			ids = append(ids, id)
		}
	}
	// Sort for determinism: maps whose limits are lowered evict entries in the order in which they are
	// updated here.
	slices.SortFunc(ids, func(a, b MapID) int { return cmp.Compare(a.Name, b.Name) })
	for _, id := range ids {
		r := reg.state.registrations[id]
		r.Registrants = slices.DeleteFunc(slices.Clone(r.Registrants), isRetired)
		reg.store(id, r)
	}
}

// setOptions applies a SetOptions operation. It ignores one with an older revision of the same cluster, so
// that a lagging node cannot reinstate earlier options.
func (reg *Registry) setOptions(op *command.Op) command.Result {
	id := idOf(op)
	r := reg.state.registrations[id]
	if options, at := op.OptionSet(); at.Cluster != r.revision.Cluster || at.Index >= r.revision.Index {
		r.Declared = options
		r.revision = at
		reg.store(id, r)
	}
	return command.Result{Code: command.Applied}
}

// dropMap resets the registration of a dropped map. It keeps the registrants and the options that
// they declare, because those processes still have the map open.
func (reg *Registry) dropMap(name string) {
	for id, r := range reg.state.registrations {
		if id.Name == name { // in any order: at most one of them belongs to an existing map
			reg.store(id, Registration{Registrants: r.Registrants})
		}
	}
}
