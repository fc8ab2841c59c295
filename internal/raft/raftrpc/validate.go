package raftrpc

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
)

// The maxima of a valid message. Raft stays far below all of them.
const (
	maxEntries       = 1024 // of one request: Raft sends at most 64
	maxConfiguration = 1 << 20
	maxExtensions    = 1 << 10
	// maxTerm leaves room for elections. A node that has taken over the highest possible
	// term could never be a candidate again.
	maxTerm  = 1 << 48
	maxIndex = 1 << 62
	// maxTermStep is the maximum number of terms that this node can have missed. A node takes over
	// each higher term. After a term near maxTerm, the cluster could hold few elections more.
	maxTermStep = 1 << 32
)

var errImplausible = errors.New("implausible")

// validate returns an error if Raft could not take a message. Raft trusts other nodes: an entry of
// an unknown type, and a configuration that cannot be decoded, each end the process. validate
// cannot recognise a well-formed lie.
func validate(message any) error {
	switch q := message.(type) {
	case *raft.AppendEntriesRequest:
		return errors.Join(validateHead(q.Term, q.PrevLogEntry), validateEntries(q))
	case *raft.InstallSnapshotRequest:
		return errors.Join(validateHead(q.Term, q.LastLogIndex), validateSnapshot(q))
	case *raft.RequestVoteRequest:
		return validateHead(q.Term, q.LastLogIndex)
	case *raft.RequestPreVoteRequest:
		return validateHead(q.Term, q.LastLogIndex)
	}
	return nil
}

// validateTerm returns an error if the cluster of a node in the term present cannot have reached
// another term. A node that has just begun may be in term 0.
func validateTerm(term, present uint64) error {
	if present > 0 && term > present+maxTermStep {
		return fmt.Errorf("%w: term %d after term %d", errImplausible, term, present)
	}
	return nil
}

func validateHead(term, index uint64) error {
	if term > maxTerm || index > maxIndex {
		return fmt.Errorf("%w: term %d, index %d", errImplausible, term, index)
	}
	return nil
}

func validateEntries(q *raft.AppendEntriesRequest) error {
	for _, e := range q.Entries {
		if e.Term > q.Term || len(e.Data) > command.MaxEntry || len(e.Extensions) > maxExtensions {
			return fmt.Errorf("%w: entry %d cannot be appended in term %d", errImplausible, e.Index, q.Term)
		}
		switch e.Type {
		case raft.LogNoop, raft.LogBarrier:
		case raft.LogCommand:
			// If the entry reached the log, no later leader could write any more.
			if _, err := command.ReadLogEntry(e.Data); errors.Is(err, command.ErrImplausible) {
				return fmt.Errorf("%w: entry %d: %w", errImplausible, e.Index, err)
			} else if errors.Is(err, protocol.ErrNewer) {
				// With the entry in its log, this node would stop at each start. The leader lowers
				// the level when it has this node's report, and then sends the state.
				return fmt.Errorf("entry %d: %w", e.Index, err)
			}
		case raft.LogConfiguration:
			if err := validateConfiguration(e.Data); err != nil {
				return fmt.Errorf("entry %d: %w", e.Index, err)
			}
		default:
			return fmt.Errorf("%w: entry %d has the type %d", errImplausible, e.Index, e.Type)
		}
	}
	return nil
}

func validateSnapshot(q *raft.InstallSnapshotRequest) error {
	if q.Size < 0 || q.LastLogTerm > q.Term || q.ConfigurationIndex > q.LastLogIndex {
		return fmt.Errorf("%w: a state of %d bytes, at index %d of term %d", errImplausible, q.Size, q.LastLogIndex,
			q.LastLogTerm)
	}
	return validateConfiguration(q.Configuration)
}

// validateConfiguration decodes a configuration as Raft will do.
func validateConfiguration(b []byte) (err error) {
	if len(b) > maxConfiguration {
		return fmt.Errorf("%w: a configuration of %d bytes", errImplausible, len(b))
	}
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("%w: configuration: %v", errImplausible, cause)
		}
	}()
	if len(raft.DecodeConfiguration(b).Servers) == 0 {
		return fmt.Errorf("%w: a configuration without servers", errImplausible)
	}
	return nil
}
