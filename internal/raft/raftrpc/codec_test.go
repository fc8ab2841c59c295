package raftrpc

import (
	"bytes"
	"encoding/binary"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// The entry's length overflows a 32-bit int. "make test-386" runs this test on such a platform.
func TestHugeEntryIsRejectedOn32Bits(t *testing.T) {
	b := appendRequest{1, &raft.AppendEntriesRequest{Entries: []*raft.Log{{}}}}.AppendTo(nil)
	binary.BigEndian.PutUint32(b[len(b)-4:], 1<<31)
	if _, message, err := decode(rpc.KindAppend, raft.RPCHeader{}, b, 0); err == nil {
		t.Errorf("decoded %+v, want an error", message)
	}
}

func TestAppendRequestPartsMatchItsEncoding(t *testing.T) {
	for _, sizes := range [][]int{nil, {0}, {100, 0, 7, 50_000}} {
		q := appendRequest{testCluster, appendOf(sizes...)}
		want := q.AppendTo(nil)
		if !bytes.Equal(bytes.Join(q.Parts(), nil), want) || q.Size() != len(want) {
			t.Errorf("entries of %v bytes: Parts or Size disagrees with AppendTo", sizes)
		}
	}
}
