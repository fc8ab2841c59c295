//go:build nextversion

package fsm

import (
	"encoding/binary"
	"errors"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/store"
)

// The protocol version changes at random during a random history. A replica that is repeatedly restored
// from snapshots has the same state and memory account as one that has applied the whole log.
func TestNextVersionOnAllReplicas(t *testing.T) {
	for seed := range uint64(20) {
		h, veteran, restored := newHistory(seed), New(nil), New(nil)
		h.t = t
		for index := range uint64(120) {
			batch := h.randomLogEntry()
			h.model.apply(batch)
			entry := batch.encode()
			entry[0] = protocol.First + uint8(h.IntN(2))
			must(t, errors.Join(veteran.Apply(index+1, entry), restored.Apply(index+1, entry)))
			var err error
			restored, err = restoreMachine(snapshotOf(t, restored))
			must(t, err)
			a, b := veteran.Account(), restored.Account()
			same := veteran.state.hash() == restored.state.hash()
			if !same || a.Used != b.Used || a.Pinned != b.Pinned || a.Used > a.Limit ||
				restored.ProtocolVersion() != entry[0] {
				t.Fatalf("history %d, entry %d of protocol version %d: %+v and %+v", seed, index+1, entry[0], a, b)
			}
		}
	}
}

func TestNextVersionHasItsOwnRules(t *testing.T) {
	m, raised := New(nil), &command.Decisions{ProtocolVersion: protocol.Trial}
	trial := batchOf(2, 1, 1, 1, binary.AppendUvarint([]byte{byte(command.Trial)}, timeout))
	must(t, m.Apply(1, entryOf(1, 0, nil, batchOf(1, 1, 1, 1, set("a", "b", command.TTL{})))))
	must(t, m.Apply(2, entryOf(1, 0, raised, trial)))
	if used := m.Account().Used; used <= store.Cost(1, 1) || m.Version() != 2 {
		t.Errorf("the entry costs %d bytes, and the version is %d", used, m.Version())
	}
	m.Downgrade(protocol.First)
	if m.Account().Used != store.Cost(1, 1) {
		t.Errorf("after the downgrade, the entry costs %d bytes", m.Account().Used)
	}
	if err := m.Apply(3, entryOf(1, 0, nil, trial)); !errors.Is(err, command.ErrMalformed) {
		t.Errorf("at the first protocol version, the new operation returned %v", err)
	}
}
