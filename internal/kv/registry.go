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

// registryNode is a node as a [registry.Node].
type registryNode struct{ *node.Node }

func (n registryNode) Readable() error { return n.Readiness.Readable() }

func (n registryNode) HasMap(id fsm.MapID) bool {
	t := n.Find(id.Name)
	return t != nil && t.Is(id.Type)
}

func (n registryNode) Partitions() []registry.Partition {
	return registryPartitions(n.Node.Partitions().All())
}

// registryPartition is a partition as a [registry.Partition].
type registryPartition struct{ part *partition.Partition }

func registryPartitions(parts []*partition.Partition) (all []registry.Partition) {
	for _, p := range parts {
		all = append(all, registryPartition{p})
	}
	return all
}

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
