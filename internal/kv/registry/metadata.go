package registry

import (
	"context"
	"fmt"
	"slices"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
)

// maxRetired is the maximum number of processes in a Retire operation. It keeps the operation within the
// size limit of a node with the smallest memory budget.
const maxRetired = 128

// metadataGroup is the metadata group as this node sees it, with the operations that concern no single [Map].
type metadataGroup struct {
	node     Node
	replicas Replicas
	state    State
}

// retireDeparted retires the processes that are no longer members.
func (g *metadataGroup) retireDeparted(ctx context.Context) error {
	processes := processesOf(g.state.Registrations())
	return g.retire(ctx, processes, g.node.Departed())
}

// processesOf returns the processes that have any map open.
func processesOf(all map[fsm.MapID]fsm.Registration) (processes []command.Process) {
	seen := make(map[command.Process]bool)
	for _, r := range all {
		for _, p := range r.Registrants {
			if !seen[p.Process] {
				seen[p.Process] = true
				processes = append(processes, p.Process)
			}
		}
	}
	return processes
}

// retire removes the processes that match isDeparted from all registrations. It removes them in a single
// operation. Otherwise a map's options could change several times, as each process is removed.
func (g *metadataGroup) retire(ctx context.Context, processes []command.Process,
	isDeparted func(command.Process) bool) error {
	var departed []command.Process
	for _, p := range processes {
		if isDeparted(p) && len(departed) < maxRetired && !slices.Contains(departed, p) {
			departed = append(departed, p)
		}
	}
	if len(departed) == 0 {
		return nil
	}
	_, err := g.node.Do(ctx, 0, func(dst []byte, timeout uint64) []byte {
		return command.AppendRetire(dst, timeout, departed)
	})
	return err
}

// dropUnused implements [Client.DropUnused]. The local replicas may lag, so each group checks the conditions again. The
// metadata group comes last, because it frees the name. See docs/design/writes.md for the interleavings.
func (g *metadataGroup) dropUnused(ctx context.Context, id fsm.MapID) error {
	// Even a process that has exited counts until it is retired, which affects all maps and so must await retireDelay.
	if len(g.state.Registration(id).Registrants) > 0 {
		return nil
	}
	var parts []Partition
	if id.Type.IsPartitioned() {
		parts = g.replicas.Partitions()
	}
	mayHaveEntries := g.replicas.HasEntries(id.Name) || (id.Type.IsPartitioned() && len(parts) == 0)
	if mayHaveEntries {
		return nil
	}
	for _, p := range parts {
		outcome, err := p.Do(ctx, 0, func(dst []byte, timeout uint64) []byte {
			return command.AppendDropIfUnused(dst, timeout, id.Name, id.Type.EntryType())
		})
		if err != nil || outcome.Code != command.Applied {
			return err
		}
	}
	_, err := g.node.Do(ctx, 0, func(dst []byte, timeout uint64) []byte {
		return command.AppendDropIfUnused(dst, timeout, id.Name, id.Type)
	})
	return err
}

// pushOptions sends a partitioned map's options to partition p, with the limits divided by the
// number of partitions n.
func (g *metadataGroup) pushOptions(ctx context.Context, id fsm.MapID, p Partition, n int) error {
	cluster := g.node.Cluster()
	options, index := g.state.OptionsAt(id)
	if cluster == 0 || cluster != g.node.Cluster() {
		return fmt.Errorf("%w: node is joining a cluster", errs.ErrNoLeader)
	}
	target := command.Target{Type: id.Type.EntryType(), Name: id.Name}
	at := command.Revision{Cluster: cluster, Index: index}
	_, err := p.Do(ctx, 0, func(dst []byte, timeout uint64) []byte {
		return command.AppendSetOptions(dst, timeout, target, at, splitLimits(options, n))
	})
	return err
}
