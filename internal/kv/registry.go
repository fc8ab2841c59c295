package kv

import (
	"context"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/kv/registry"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/partition"
)

// This file connects package registry to the node.

// registryReplicas are the [registry.Replicas] of a node.
type registryReplicas struct{ node *node.Node }

func (r *registryReplicas) Readable() error { return r.node.Readiness.Readable() }

func (r *registryReplicas) HasMap(id fsm.MapID) bool {
	t := r.node.Find(id.Name)
	return t != nil && t.Is(id.Type)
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
