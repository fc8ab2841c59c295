package group

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/placement"
)

// A stoppedReplica is what remains of a replica without Raft: its state and its log, from which a successor starts.
type stoppedReplica struct {
	life    *lifetime
	fsm     *stateMachine
	storage *storage
}

// report describes the log.
func (s *stoppedReplica) report() (placement.Report, error) {
	applied := s.fsm.applied()
	report := placement.Report{
		Committed:  applied,
		NoSnapshot: s.fsm.stateDropped.Load(),
	}
	last, err := s.storage.log.LastIndex()
	for index := applied.Index + 1; index <= last && err == nil; index++ {
		var entry raft.Log
		err = s.storage.log.GetLog(index, &entry)
		report.Terms = append(report.Terms, entry.Term)
	}
	return report, errors.Join(err, s.life.err())
}

// applyThrough applies the log up to the given position, which the log must contain.
func (s *stoppedReplica) applyThrough(at protocol.LogPosition) error {
	report, err := s.report()
	if err != nil {
		return err
	}
	if !report.Has(at) {
		return fmt.Errorf("%w: log is missing entry %d of term %d", ErrNoReplica, at.Index, at.Term)
	}
	return s.applyUpTo(at.Index)
}

// applyUpTo applies the remaining log entries up to index last.
func (s *stoppedReplica) applyUpTo(last uint64) error {
	if s.fsm.stateDropped.Load() {
		return errStateDropped
	}
	for index := s.fsm.applied().Index + 1; index <= last; index++ {
		var entry raft.Log
		if err := s.storage.log.GetLog(index, &entry); err != nil {
			return fmt.Errorf("reading log entry %d: %w", index, err)
		}
		if entry.Type == raft.LogCommand {
			s.fsm.Apply(&entry)
		}
	}
	return s.life.err()
}
