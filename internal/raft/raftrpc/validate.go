package raftrpc

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
)

// Limits on a valid message.
const (
	maxEntries           = 1024 // per request
	maxConfigurationSize = 1 << 20
	maxExtensionsSize    = 1 << 10
	// maxTerm leaves headroom for elections. A node that adopted the highest possible term could never
	// campaign again.
	maxTerm  = 1 << 48
	maxIndex = 1 << 62
	// maxTermStep is how far a message's term may be ahead of this node's. Nodes adopt any higher term, so
	// without this limit, one message with a term near maxTerm would use up nearly all remaining terms.
	maxTermStep = 1 << 32
)

var errInvalidMessage = errors.New("invalid Raft message")

// validate returns an error if a message is unsafe to pass to Raft. Raft trusts its peers, and panics on an
// entry of unknown type or a configuration that it cannot decode. validate cannot detect a well-formed
// forgery.
func validate(message any) error {
	switch q := message.(type) {
	case *raft.AppendEntriesRequest:
		return errors.Join(validateBounds(q.Term, q.PrevLogEntry), validateEntries(q))
	case *raft.InstallSnapshotRequest:
		return errors.Join(validateBounds(q.Term, q.LastLogIndex), validateSnapshot(q))
	case *raft.RequestVoteRequest:
		return validateBounds(q.Term, q.LastLogIndex)
	case *raft.RequestPreVoteRequest:
		return validateBounds(q.Term, q.LastLogIndex)
	}
	return nil
}

// validateTerm returns an error if term is implausibly far ahead of current. A node that has just started
// is in term 0 and accepts any term.
func validateTerm(term, current uint64) error {
	if current > 0 && term > current+maxTermStep {
		return fmt.Errorf("%w: term %d is too far ahead of term %d", errInvalidMessage, term, current)
	}
	return nil
}

func validateBounds(term, index uint64) error {
	if term > maxTerm || index > maxIndex {
		return fmt.Errorf("%w: term %d or index %d is out of range", errInvalidMessage, term, index)
	}
	return nil
}

func validateEntries(q *raft.AppendEntriesRequest) error {
	for _, e := range q.Entries {
		if e.Term > q.Term || len(e.Data) > command.MaxEntry || len(e.Extensions) > maxExtensionsSize {
			return fmt.Errorf("%w: entry %d cannot be appended in term %d", errInvalidMessage, e.Index, q.Term)
		}
		switch e.Type {
		case raft.LogNoop, raft.LogBarrier:
		case raft.LogCommand:
			// Reject a command with out-of-range values. Once in the log, it would prevent every later leader
			// from writing.
			if _, err := command.ReadLogEntry(e.Data); errors.Is(err, command.ErrImplausible) {
				return fmt.Errorf("%w: entry %d: %w", errInvalidMessage, e.Index, err)
			} else if errors.Is(err, protocol.ErrNewer) {
				// The entry is in a protocol version that this release cannot read, so storing it would
				// make the node fail on every start. Once the leader learns which versions this node
				// supports, it downgrades the protocol version and sends a snapshot.
				return fmt.Errorf("entry %d: %w", e.Index, err)
			}
		case raft.LogConfiguration:
			if err := validateConfiguration(e.Data); err != nil {
				return fmt.Errorf("entry %d: %w", e.Index, err)
			}
		default:
			return fmt.Errorf("%w: entry %d has unknown type %d", errInvalidMessage, e.Index, e.Type)
		}
	}
	return nil
}

func validateSnapshot(q *raft.InstallSnapshotRequest) error {
	if q.Size < 0 || q.LastLogTerm > q.Term || q.ConfigurationIndex > q.LastLogIndex {
		return fmt.Errorf("%w: snapshot of %d bytes at index %d, term %d", errInvalidMessage, q.Size, q.LastLogIndex,
			q.LastLogTerm)
	}
	return validateConfiguration(q.Configuration)
}

// validateConfiguration checks that Raft can decode the configuration.
func validateConfiguration(b []byte) (err error) {
	if len(b) > maxConfigurationSize {
		return fmt.Errorf("%w: configuration of %d bytes is too large", errInvalidMessage, len(b))
	}
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("%w: configuration: %v", errInvalidMessage, cause)
		}
	}()
	if len(raft.DecodeConfiguration(b).Servers) == 0 {
		return fmt.Errorf("%w: configuration has no servers", errInvalidMessage)
	}
	return nil
}
