package forward

import (
	"errors"
	"fmt"
	"reflect"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/testutil/golden"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

func TestGoldenBatch(t *testing.T) {
	want := barrierBatch(7, 2)
	want.ProtocolVersion = protocol.First
	want.Optional = true
	if got, err := decodeBatch(golden.Bytes(t, "batch", appendBatch(nil, &want))); !reflect.DeepEqual(got, want) {
		t.Errorf("decodeBatch() = %+v, %v; want the encoded batch", got, err)
	}
	results := []command.Result{{Code: command.Applied, Version: 300}, {Code: command.Overflow}}
	got, timestamp, index, ok := decodeResults(golden.Bytes(t, "results", appendResults(nil, results, 4, 5)), 2)
	if !ok || timestamp != 4 || index != 5 || !reflect.DeepEqual(got, results) {
		t.Errorf("decodeResults() = %+v, timestamp %d, index %d; want the encoded results, 4, 5", got, timestamp, index)
	}
	golden.Bytes(t, "numbers", fmt.Appendf(nil, "%d %d %d\n", rpc.KindForward, rpc.KindForwardOptional,
		[]command.Rejection{command.NotLeader, command.LeadershipLost,
			command.QueueFull, command.Invalid, command.Oversized, command.ClockAhead, command.OldMember,
			command.Skipped}))
	golden.Bytes(t, "limits", fmt.Appendln(nil, command.MaxKey, command.MaxName, command.MaxElements, command.MaxOp,
		command.MaxBatch, command.MaxVictims, command.MaxEntry, command.MaxWindow, command.MaxTimeout, command.MaxTime,
		uint64(command.MaxVersion), command.MaxTags, command.MaxInvalidatedTags))
}

// A later release may encode operations differently, so the leader checks the protocol version first.
func TestBatchOfLaterRelease(t *testing.T) {
	b := command.Batch{ProtocolVersion: protocol.Newest + 1, Ops: []byte("unknown")}
	if _, err := decodeBatch(appendBatch(nil, &b)); !errors.Is(err, protocol.ErrNewer) {
		t.Errorf("got error %v, want protocol.ErrNewer", err)
	}
}
