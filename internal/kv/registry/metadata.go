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
// metadata group comes last, because it frees the name.
//
// A process that needs a name for another key type or kind thus drops the map, if that is empty and has no
// registrants. The next write creates it with the new type. The state machine checks the condition, so replicas and
// snapshots agree, and watchers and read tables see an ordinary Drop. OpenMap tries once, and the reconciler every
// second. These interleavings are safe:
//   - A load of the new release starts before the change, and its key's invalidation is rejected. The load has a
//     placeholder for a shard, so it keeps and stores nothing. If its node did not know the map, the Drop counts as a
//     removal of every key.
//   - A value is kept locally before the old release creates the map. Lookups check the type, and later the Drop has
//     removed the key.
//   - A node that has not seen the change invalidates a key that others already cache. It asks the leader before it
//     rejects the call. Without a response, it queues the removal as well. If that removal arrives before the change,
//     it is rejected, which opens a gap. No value of the new type exists yet.
//   - The old release has a load, a watcher or a pending invalidation. It is registered, so the type stays. A process
//     that was removed from the cluster is in the position of a new release when it returns.
//   - A write or a rollback's registration races with the Drop. If the Drop is second in the log, it fails. A
//     partition that has already dropped its empty part creates it again.
//   - Entries have expired, but are not removed yet. They count, so the next attempt succeeds.
//   - A process of the old release has stopped. It counts until it is retired. OpenMap of an empty map succeeds
//     meanwhile, so the new release lives long enough to retire it.
//   - Two processes drop the map, one of them late. The Drop names the old type, so the second does nothing.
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
