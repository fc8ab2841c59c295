package partition

import (
	"fmt"
	"reflect"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/codec"
	"github.com/inelpandzic/imdgo/internal/raft/group"
	"github.com/inelpandzic/imdgo/internal/testutil/golden"
)

func TestGoldenMessages(t *testing.T) {
	golden.Message[request](t, "request")
	golden.Message[response](t, "response")
	golden.Message[table](t, "table")
	golden.Bytes(t, "numbers", fmt.Appendln(nil, Kind, ReadKind, askOpen, askHalt, askReceive, askAdd, askWhole,
		askAbandon, askLeave, askPage, refused, absent, found, emptyAt(3)))
}

func TestGoldenReads(t *testing.T) {
	l := group.Lookup{Linearizable: true, Type: 0x12, Map: "map"}
	q := Question{Partition: 3, Key: "key", index: 400, offset: 0, version: 600}
	r := &codec.Reader{Rest: golden.Bytes(t, "question", q.append(appendLookup(nil, l)))}
	if lookup, question := readLookup(r), readQuestion(r); lookup != l || question != q || r.End() != nil {
		t.Errorf("the question is read as %+v and %+v, with the error %v", lookup, question, r.Err)
	}
	e, got := group.Entry{Version: 600, Deadline: 7e9, Bytes: []byte("value")}, group.Entry{}
	r = &codec.Reader{Rest: golden.Bytes(t, "value", appendValue(nil, &e, 8, &q))}
	code, index := r.Byte("code"), r.Uvarint("index")
	if whole, err := readPart(r, &got); code != found || index != 8 || !whole || !reflect.DeepEqual(got, e) {
		t.Errorf("the value is read as %d, %d and %+v, with the error %v", code, index, got, err)
	}
}
