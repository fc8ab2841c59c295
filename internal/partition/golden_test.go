package partition

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/codec"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/testutil/golden"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

func TestGoldenMessages(t *testing.T) {
	golden.Method(t, "create", methodCreate)
	golden.Method(t, "ready", methodReady)
	golden.Method(t, "leave", methodLeave)
	golden.Method(t, "seal", methodSeal)
	golden.Method(t, "receive", methodReceive)
	golden.Method(t, "transfer", methodTransfer)
	golden.Method(t, "abandon", methodAbandon)
	golden.Method(t, "scan", methodScan)
	golden.Message[placementTable](t, "table")
	golden.Bytes(t, "numbers",
		fmt.Appendln(nil, rpc.KindPartition, rpc.KindPartitionRead, resultRejected, resultAbsent, resultFound,
			emptyStart(3)))
}

// The "previous" file names the process whose replicas a recovery retained.
func TestGoldenPreviousProcess(t *testing.T) {
	s := storage{dir: t.TempDir()}
	want := &processRef{placement.NewProcessID("a:1/0000000000000001", 1), 7,
		[]transport.NodeID{"a:1/0000000000000001", "b:1/0000000000000002"}}
	if err := s.savePrevious(want); err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(filepath.Join(s.dir, "previous"))
	if err != nil {
		t.Fatal(err)
	}
	golden.Bytes(t, "previous", b)
	if got := s.loadPrevious(); !reflect.DeepEqual(got, want) {
		t.Errorf("loadPrevious() = %+v, want the saved process", got)
	}
}

func TestGoldenReads(t *testing.T) {
	l := group.ReadOptions{Linearizable: true, Type: 0x12, Map: "map"}
	q := KeyRead{Partition: 3, Key: "key", index: 400, offset: 0, version: 600}
	r := &codec.Reader{Rest: golden.Bytes(t, "question", q.append(appendReadOptions(nil, l)))}
	if lookup, read := decodeReadOptions(r), decodeKeyRead(r); lookup != l || read != q || r.End() != nil {
		t.Errorf("decoded %+v and %+v, error %v; want the encoded options and key", lookup, read, r.Err)
	}
	e, got := group.Entry{Version: 600, Expiry: 7e9, Bytes: []byte("value"), Birth: 900,
		Format: command.NewFormat(2).WithSchema(10), Tags: command.NewTags([]string{"tag"})}, group.Entry{}
	r = &codec.Reader{Rest: golden.Bytes(t, "value", appendValue(nil, &e, 8, &q))}
	code, index := r.Byte("code"), r.Uvarint("index")
	complete, err := readChunk(r, &got)
	if code != resultFound || index != 8 || !complete || !reflect.DeepEqual(got, e) {
		t.Errorf("decoded code %d, index %d and %+v, error %v; want resultFound, 8 and the encoded entry",
			code, index, got, err)
	}
}
