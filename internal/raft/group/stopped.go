package group

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/placement"
)

// The following methods are for a replica whose Raft has shut down or never ran. A successor starts from its state
// and its log.

// report describes the log.
func (r *Replica) report() (placement.Report, error) {
	applied := r.fsm.applied()
	report := placement.Report{
		Committed:  applied,
		NoSnapshot: r.fsm.stateDropped.Load(),
	}
	last, err := r.log.LastIndex()
	for index := applied.Index + 1; index <= last && err == nil; index++ {
		var entry raft.Log
		err = r.log.GetLog(index, &entry)
		report.Terms = append(report.Terms, entry.Term)
	}
	return report, errors.Join(err, r.life.err())
}

// applyThrough applies the log up to the given position, which the log must contain.
func (r *Replica) applyThrough(at protocol.LogPosition) error {
	report, err := r.report()
	if err != nil {
		return err
	}
	if !report.Has(at) {
		return fmt.Errorf("%w: log is missing entry %d of term %d", ErrNoReplica, at.Index, at.Term)
	}
	return r.applyUpTo(at.Index)
}

// applyUpTo applies the remaining log entries up to index last.
func (r *Replica) applyUpTo(last uint64) error {
	if r.fsm.stateDropped.Load() {
		return errStateDropped
	}
	for index := r.fsm.applied().Index + 1; index <= last; index++ {
		var entry raft.Log
		if err := r.log.GetLog(index, &entry); err != nil {
			return fmt.Errorf("reading log entry %d: %w", index, err)
		}
		if entry.Type == raft.LogCommand {
			r.fsm.Apply(&entry)
		}
	}
	return r.life.err()
}
