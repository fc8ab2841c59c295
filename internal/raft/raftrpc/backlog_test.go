package raftrpc

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/transport"
)

// logFunc is a log of backlogLength entries. It calls the function before each read.
type logFunc func(index uint64) error

const backlogLength = 3000

func (logFunc) LastIndex() (uint64, error) { return backlogLength, nil }

func (f logFunc) GetLog(index uint64, e *raft.Log) error {
	*e = raft.Log{Index: index, Term: 7, Type: raft.LogNoop}
	if index == 2500 {
		e.Data = make([]byte, 2*maxMessageData)
	}
	return f(index)
}

func TestPipelineSendsBacklog(t *testing.T) {
	for name, c := range map[string]struct {
		missing, deposedAt uint64 // the entries at whose reads these faults occur
		wantLast           uint64
		wantErr            error
	}{
		"all of it":                 {wantLast: backlogLength},
		"up to a missing entry":     {missing: 1500, wantLast: 1499, wantErr: raft.ErrLogNotFound},
		"nothing of a later leader": {deposedAt: 2 * maxEntries, wantLast: maxEntries, wantErr: errNotReplicating},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p, f := pipelineTo(t, new(network), accept)
				deposed := false
				log := logFunc(func(index uint64) error {
					deposed = deposed || index == c.deposedAt
					if index == c.missing {
						return raft.ErrLogNotFound
					}
					return nil
				})
				p.transport.cfg.Log = log
				p.transport.cfg.Replicates = func(transport.NodeID, uint64) bool { return !deposed }
				q := &raft.AppendEntriesRequest{Term: 7}
				for i := range uint64(MaxAppendEntries) {
					q.Entries = append(q.Entries, &raft.Log{Index: i + 1, Term: 7, Type: raft.LogNoop})
				}
				if _, err := p.AppendEntries(q, new(raft.AppendEntriesResponse)); !errors.Is(err, c.wantErr) {
					t.Fatalf("got error %v, want %v", err, c.wantErr)
				}
				var last uint64
				for _, got := range f.requests() {
					if got.PrevLogEntry != last {
						t.Errorf("a message continues entry %d, want %d", got.PrevLogEntry, last)
					}
					last = lastIndex(&got)
					if acknowledged := lastIndex((<-p.Consumer()).Request()); acknowledged != last {
						t.Errorf("Raft saw a response for entry %d, want %d", acknowledged, last)
					}
				}
				if last != c.wantLast {
					t.Errorf("the follower has the entries up to %d, want %d", last, c.wantLast)
				}
				if c.wantErr == nil && lastIndex(q) != last {
					t.Errorf("Raft continues after entry %d, want %d", lastIndex(q), last)
				}
			})
		})
	}
}
