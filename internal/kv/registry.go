package kv

import (
	"context"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/registry"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/partition"
)

// This file connects package registry to the node.

// MismatchedMaps implements [registry.Client.Mismatched].
func (eng *Engine) MismatchedMaps() []string { return eng.registry.Mismatched() }

// freeName tries to drop a map that exists with another type than want. It returns ErrMapMismatch only if the map is
// used locally. Its registrants may have exited, and a program that fails to start would never retire them.
func (eng *Engine) freeName(table *fsm.Table, want command.MapType) (err error) {
	defer errs.Catch(eng.Fail, &err)
	known, exists := table.Kind()
	if !exists || known == want {
		return nil
	}
	id := fsm.MapID{Name: table.Name(), Type: known}
	if eng.registry.IsUsedLocally(id) {
		return checkType(table, want)
	}
	ctx, cancel := eng.WithTimeout(eng.closing)
	defer cancel()
	if err := eng.registry.DropUnused(ctx, id); err != nil {
		eng.Log.Debug("failed to drop an unused map; retrying in the background", "map", id.Name, "error", err)
	}
	return nil
}

// registryReplicas are the [registry.Replicas] of a node.
type registryReplicas struct{ node *node.Node }

func (r *registryReplicas) Readable() error { return r.node.Readiness.Readable() }

func (r *registryReplicas) TypeOf(name string) (command.MapType, bool) {
	if t := r.node.Find(name); t != nil {
		return t.Kind()
	}
	return 0, false
}

func (r *registryReplicas) HasEntries(name string) bool {
	for _, g := range r.node.Monitor.Groups() {
		if t := g.State.Find(name); t != nil && t.Len() > 0 {
			return true
		}
	}
	return false
}

func (r *registryReplicas) CheckedIn() (processes []command.Process) {
	for _, in := range r.node.Coverage().CheckIns {
		processes = append(processes, in.Process)
	}
	return processes
}

func (r *registryReplicas) Partitions() (all []registry.Partition) {
	for _, p := range r.node.Partitions().All() {
		all = append(all, registryPartition{p})
	}
	return all
}

// registryPartition is a partition as a [registry.Partition].
type registryPartition struct{ part *partition.Partition }

func (p registryPartition) Do(ctx context.Context, size int, encode forward.Encode) (forward.Outcome, error) {
	return p.part.Do(ctx, size, encode)
}

func (p registryPartition) IsLeader() bool {
	r := p.part.Replica()
	return r != nil && r.IsLeader()
}

func (p registryPartition) Options(id fsm.MapID) (command.OptionSet, bool) {
	t := p.part.State.Find(id.Name)
	if t == nil || !t.Is(id.Type) {
		return command.OptionSet{}, false
	}
	return p.part.State.Registry.Registration(id).Declared, true
}
