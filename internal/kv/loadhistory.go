package kv

import (
	"context"
	"math"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/kv/loaded"
	"github.com/inelpandzic/imdgo/internal/lease"
)

// This file tells the loader whether a node-local value is still valid; see package loaded.

// snapshotOutage is the [loaded.Period.Outage] of a node that waits for a snapshot of the metadata group. Such a node
// reaches the leader, but can neither read what others store nor see its own writes applied.
const snapshotOutage = math.MaxUint64

// Period returns the current period of the shard's Raft group on this node.
func (s *Shard) Period() loaded.Period {
	p := s.backend.period()
	p.DataID = s.DataID()
	if s.Err != nil { // a placeholder lasts until the metadata group tells where the entries are
		p.HasReplica = false
	}
	return p
}

// metadataPeriod returns the current period of the metadata group on this node.
func (eng *Engine) metadataPeriod() loaded.Period {
	n := eng.node
	p := loaded.Period{Installs: n.MetadataState().Installs(), Outage: n.Outage(), HasReplica: true}
	if p.Outage == 0 && n.AwaitsSnapshot() {
		p.Outage = snapshotOutage
	}
	return p
}

func (b *replicatedBackend) period() loaded.Period { return b.engine.metadataPeriod() }

func (b *partitionBackend) period() loaded.Period {
	p := b.part
	return loaded.Period{Installs: p.State.Installs(), Outage: p.Outage(), HasReplica: p.HasReplica()}
}

func (b *replicatedBackend) readsLocally() bool { return true }
func (b *partitionBackend) readsLocally() bool  { return b.part.IsCurrent() }

// A History tells when keys last changed and whether tags were invalidated; see [Shard.Changes] and
// [Shard.CheckTags].
type History interface {
	Changes(ctx context.Context, timeout time.Duration, keys []string) lease.Result
	CheckTags(ctx context.Context, timeout time.Duration, checks []*TagCheck)
}

// History returns a history that includes every change that reads on this node may have seen. That is the local
// replica's, unless it is missing or lags behind those reads, and the leader is reachable.
func (s *Shard) History() History {
	if s.Err == nil && s.backend.readsLocally() {
		return replicaHistory{s.Table}
	}
	if p := s.Period(); p.HasReplica && p.Outage != 0 {
		return replicaHistory{s.Table}
	}
	return s
}

// replicaHistory is the [History] of a local replica.
type replicaHistory struct{ table *fsm.Table }

func (h replicaHistory) Changes(_ context.Context, _ time.Duration, keys []string) lease.Result {
	return lease.Changes(keys, h.table.Key)
}

func (h replicaHistory) CheckTags(_ context.Context, _ time.Duration, checks []*TagCheck) {
	for _, c := range checks {
		c.First, c.Now = h.table.FirstInvalidation(c.Tags, c.Since)
		if c.Now < c.Since { // the replica has applied nothing since then
			c.First = 0
		}
	}
}

// Track starts recording changes to key, and returns the version that this node has applied. For an
// untracked key, [Shard.Changes] returns only an upper bound on the version of its last change.
func (s *Shard) Track(key string) (fsm.Tracking, uint64) { return s.backend.track(key) }

// Changes returns when keys last changed, according to this node's replica or the partition's leader.
// The result is empty if the leader does not respond in time.
func (s *Shard) Changes(ctx context.Context, timeout time.Duration, keys []string) lease.Result {
	if s.Err != nil {
		return lease.Result{}
	}
	return s.backend.changes(ctx, timeout, keys)
}

// A TagCheck determines whether any tag of a loaded value has been invalidated since the load started.
type TagCheck struct {
	Tags  command.Tags
	Since uint64 // the version of the shard's group when the load started

	First uint64 // the version of the first invalidation after Since; 0 if there was none
	Now   uint64 // the version of the shard's group at the time of the check
}

// CheckTags fills in First and Now of the checks, which must fit into one lease request. For a replicated map, it
// consults the local replica. For a partitioned map, it queries the partition's leader. It leaves a check that it
// cannot make unchanged.
func (s *Shard) CheckTags(ctx context.Context, timeout time.Duration, checks []*TagCheck) {
	if s.Err == nil {
		s.backend.checkTags(ctx, timeout, checks)
	}
}
