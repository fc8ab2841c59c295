package fsm

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
)

const (
	// checkpointInterval is the cluster time between two checkpoints, in nanoseconds.
	checkpointInterval = int64(4 * time.Second)
	// MaxCheckpoints is the maximum number of checkpoints that [Machine.Checkpoints] returns. Two
	// replicas have a checkpoint in common unless one lags by more than three checkpoint intervals.
	MaxCheckpoints = 5
)

// A Checkpoint is the running checksum of the log entries applied up to Index. Replicas that have
// applied the same log have the same Sum at the same Index.
type Checkpoint struct{ Index, Sum uint64 }

// logChecksum is the running checksum of the applied log.
//
// Under continuous writes, replicas are rarely at the same index at the same time. So each one
// remembers the checksum at the entries that moved the applied clock into a new interval. Those
// entries depend only on the log, so all replicas choose the same ones.
type logChecksum struct {
	sum    uint64                         // checksum up to the last applied log entry; included in snapshots
	recent [MaxCheckpoints - 1]Checkpoint // newest first; not part of snapshots
}

// add extends the checksum by a log entry that moved the applied clock from before to after.
func (c *logChecksum) add(index uint64, entry []byte, before, after int64) {
	var b [24]byte
	binary.LittleEndian.PutUint64(b[0:], c.sum)
	binary.LittleEndian.PutUint64(b[8:], index)
	binary.LittleEndian.PutUint64(b[16:], xxhash.Sum64(entry))
	c.sum = xxhash.Sum64(b[:])
	if before/checkpointInterval != after/checkpointInterval {
		copy(c.recent[1:], c.recent[:])
		c.recent[0] = Checkpoint{index, c.sum}
	}
}

// Checkpoints returns the running log checksum at the last applied entry and at a few recent ones,
// newest first. Unlike [Machine.Hash], it takes constant time, but it covers only the log and not
// the resulting state.
func (m *Machine) Checkpoints() []Checkpoint {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := append([]Checkpoint{{m.state.index, m.state.logChecksum.sum}}, m.state.logChecksum.recent[:]...)
	return slices.Compact(slices.DeleteFunc(all, func(c Checkpoint) bool { return c.Index == 0 }))
}
