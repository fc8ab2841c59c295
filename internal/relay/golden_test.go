package relay

import (
	"bytes"
	"testing"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/testutil/golden"
)

func TestGoldenMessages(t *testing.T) {
	golden.Message[Request](t, "client-request")
	golden.Message[response](t, "client-response")

	var codes []byte
	for _, result := range []error{errs.ErrUnknownOutcome, nil, errs.ErrNoLeader, errs.ErrMapMismatch,
		errs.ErrTooLarge, errs.ErrInvalid} {
		codes = append(codes, codeOf(result))
	}
	golden.Bytes(t, "client-codes", codes)

	frame := golden.File(t, "client-frame", func() []byte {
		var b bytes.Buffer
		if err := writeMessage(&b, Request{Map: "m"}); err != nil {
			t.Fatal(err)
		}
		return b.Bytes()
	})
	if r, err := readMessage[Request](bytes.NewReader(frame)); r.Map != "m" || err != nil {
		t.Errorf("the request of the first release was read as %+v, %v", r, err)
	}
}
