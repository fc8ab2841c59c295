package registry

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	reconcileInterval = time.Second
	// registerDelay lets handles that are opened together share one registration, and avoids a second one
	// if a write follows immediately.
	registerDelay = 10 * time.Millisecond
	// retireDelay is how long a node waits after starting or joining a cluster before it retires other
	// processes, which removes their registrations. The delay gives a restarted program time to open its
	// maps, and the members of a recovered cluster time to register again.
	retireDelay = 3 * time.Second
	// registerBatch is the maximum number of concurrent registrations.
	registerBatch = 64
)

// The reconciler maintains the registry, in which the metadata group records which processes have each map
// open, and with which options. It registers this process's maps, removes the processes that have exited,
// and propagates the resulting options to the partitions that this node leads. It acts only on differences,
// so every step is idempotent.
type reconciler struct {
	metadata *metadataGroup
	maps     *openMaps
	log      hclog.Logger

	self     command.Process
	cluster  uint64
	joinedAt time.Time // when self or cluster last changed

	// The result of the last scan of the registry, and its change counter at that time.
	scanned         bool
	registryChanges uint64
	processes       []command.Process
	partitioned     []fsm.MapID // the partitioned maps that have ever had options
}

// run reconciles periodically until ctx is done. It registers newly opened maps without waiting for the
// next tick.
func (r *reconciler) run(ctx context.Context) {
	tick := time.NewTimer(wait.UntilNextTick(reconcileInterval))
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-r.maps.wake:
			wait.Sleep(ctx, registerDelay)
			r.attempt(ctx, func(ctx context.Context) error { return r.register(ctx, r.maps.takeChanged()) })
		case <-tick.C:
			r.attempt(ctx, r.reconcile)
			tick.Reset(wait.UntilNextTick(reconcileInterval))
		}
	}
}

// attempt runs step, unless the node has an outage or cannot serve local reads. If step is skipped or
// fails, the next tick rescans the registry.
func (r *reconciler) attempt(ctx context.Context, step func(context.Context) error) {
	if r.metadata.node.Outage() != 0 || r.metadata.replicas.Readable() != nil {
		r.scanned = false
	} else if err := step(ctx); err != nil {
		r.scanned = false
		r.log.Debug("failed to reconcile map options; retrying", "error", err)
	}
}

func (r *reconciler) reconcile(ctx context.Context) error {
	self := r.metadata.node.Process()
	cluster := r.metadata.node.Cluster()
	if self != r.self || cluster != r.cluster {
		r.self = self
		r.cluster = cluster
		r.joinedAt = time.Now()
		r.scanned = false
	}
	if changes := r.metadata.state.Changes(); !r.scanned || changes != r.registryChanges {
		r.scanned = true
		r.registryChanges = changes
		// Register before retiring, so that a restarted process replaces its predecessor's declarations in
		// one step.
		if err := r.register(ctx, r.maps.takeAll()); err != nil {
			return err
		}
		r.scan()
	}
	return errors.Join(r.retireObsolete(ctx), r.updatePartitions(ctx), r.dropUnused(ctx))
}

func (r *reconciler) register(ctx context.Context, open []*Map) error {
	self := r.metadata.node.Process()
	open = slices.DeleteFunc(open, func(m *Map) bool { return !m.needsRegistration(self) })
	for batch := range slices.Chunk(open, registerBatch) {
		results := panics.ForEach(batch, func(_ int, m *Map) error { return m.register(ctx) })
		if err := errors.Join(results...); err != nil {
			return err
		}
	}
	return nil
}

func (r *reconciler) scan() {
	all := r.metadata.state.Registrations()
	r.processes = processesOf(all)
	r.partitioned = nil
	for id, registration := range all {
		if id.Type.IsPartitioned() && registration.HadOptions {
			r.partitioned = append(r.partitioned, id)
		}
	}
}

// retireObsolete removes obsolete processes from the registry: earlier processes that used this node's data
// directory and, if this node is the leader, processes that are no longer members. That also turns their
// check-ins into gaps.
func (r *reconciler) retireObsolete(ctx context.Context) error {
	processes := append(r.metadata.replicas.CheckedIn(), r.processes...)
	if len(processes) == 0 || time.Since(r.joinedAt) < retireDelay {
		return nil
	}
	departed := func(command.Process) bool { return false }
	if r.metadata.node.IsLeader() {
		departed = r.metadata.node.Departed()
	}
	isObsolete := func(p command.Process) bool { return departed(p) || isRestartOf(r.self, p) }
	return r.metadata.retire(ctx, processes, isObsolete)
}

// dropUnused drops the unused maps whose names this process needs for another type.
func (r *reconciler) dropUnused(ctx context.Context) error {
	var results []error
	for _, id := range r.maps.mismatched(r.metadata.replicas) {
		results = append(results, r.metadata.dropUnused(ctx, id))
	}
	return errors.Join(results...)
}

// updatePartitions corrects the options of the partitions that this node leads.
func (r *reconciler) updatePartitions(ctx context.Context) error {
	if len(r.partitioned) == 0 {
		return nil
	}
	parts := r.metadata.replicas.Partitions()
	if len(parts) == 0 {
		return nil
	}
	var results []error
	for _, id := range r.partitioned {
		if known, exists := r.metadata.replicas.TypeOf(id.Name); !exists || known != id.Type {
			continue
		}
		want := splitLimits(r.metadata.state.Registration(id).Declared, len(parts))
		shard := fsm.MapID{Name: id.Name, Type: id.Type.EntryType()}
		var stale []Partition
		for _, p := range parts {
			if !p.IsLeader() {
				continue
			}
			if options, exists := p.Options(shard); exists && options != want {
				stale = append(stale, p)
			}
		}
		if len(stale) == 0 {
			continue
		}
		results = append(results, panics.ForEach(stale, func(_ int, p Partition) error {
			return r.metadata.pushOptions(ctx, id, p, len(parts))
		})...)
	}
	return errors.Join(results...)
}
