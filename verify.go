package imdgo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/wait"
	"github.com/inelpandzic/imdgo/monitor"
)

// verifyPause is the time between two looks for the hashes of other nodes, which report once a
// second.
const verifyPause = 50 * time.Millisecond

// Verify compares the entries of all nodes that answer. All nodes hash their entries at the same
// position in the log, so Verify also works while clients write. Each node takes about 0.2 µs per
// entry, and writes wait for that time.
//
// If all copies are equal, Verify returns a description of each copy and a nil error. If two copies
// differ, the error is ErrDiverged: imdgo or the memory of a machine has a fault. Stop the node
// that differs from the others, delete its data directory, start the node again, and report the
// fault. If a node does not report its hash in time, the error is ErrTimeout.
func (c *Cluster) Verify(ctx context.Context) (replicas []monitor.ReplicaHash, err error) {
	defer forward.Catch(c.cache.fail, &err)
	const what = "comparing the nodes"
	ctx, cancel := c.cache.bound(ctx)
	defer cancel()
	before := c.cache.node.Members()
	parts := c.cache.node.Partitions().All()
	_, err = c.cache.node.Do(ctx, 0, command.AppendChecksum)
	errs := append(each(parts, func(_ int, p *partition.Partition) error {
		_, err := p.Do(ctx, 0, command.AppendChecksum)
		return err
	}), err)
	if err := errors.Join(errs...); err != nil {
		return nil, wrap(what, "", notSent(err))
	}
	for {
		replicas, missing := c.compared(len(parts), before)
		if missing == "" {
			return replicas, wrap(what, "", diverged(replicas))
		}
		if wait.Pause(ctx, verifyPause); ctx.Err() != nil {
			return replicas, wrap(what, "", fmt.Errorf("%w: %s has not reported its hash: %w", ErrTimeout, missing,
				ctx.Err()))
		}
	}
}

// compared returns the hashes of all copies, and a node that has yet to report one, "" if there is
// none. before is a view from before the comparison.
func (c *Cluster) compared(partitions int, before *health.Table) (replicas []monitor.ReplicaHash, missing string) {
	view, placement := c.cache.node.Members(), c.Partitions()
	add := func(group uint16, node string) {
		m, former := view.Row(node).Figures, before.Row(node).Figures
		sum := m.Checksum(group)
		if sum.Index == former.Checksum(group).Index {
			missing = node
		}
		replicas = append(replicas, monitor.ReplicaHash{
			NodeID:    node,
			Partition: int(group) - 1,
			Index:     sum.Index,
			Hash:      sum.Hash,
		})
	}
	for _, row := range view.Rows {
		if row.Error == "" {
			add(0, row.NodeID)
		}
	}
	for i := range min(partitions, len(placement)) {
		for _, node := range placement[i].Replicas {
			add(uint16(i+1), node)
		}
	}
	for _, r := range replicas { // another comparison may have begun meanwhile
		if i := slices.IndexFunc(replicas,
			func(o monitor.ReplicaHash) bool { return o.Partition == r.Partition }); replicas[i].Index != r.Index {
			missing = r.NodeID
		}
	}
	return replicas, missing
}

// diverged returns an error if two copies differ.
func diverged(replicas []monitor.ReplicaHash) error {
	for _, r := range replicas {
		i := slices.IndexFunc(replicas, func(o monitor.ReplicaHash) bool { return o.Partition == r.Partition })
		if first := replicas[i]; first.Hash != r.Hash {
			return fmt.Errorf("%w: at log entry %d of partition %d, %s has the hash %016x, and %s has %016x",
				ErrDiverged, r.Index, r.Partition, first.NodeID, first.Hash, r.NodeID, r.Hash)
		}
	}
	return nil
}
