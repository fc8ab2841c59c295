package lease

import (
	"fmt"
	"testing"

	"github.com/inelpandzic/imdgo/internal/testutil/golden"
)

func TestGoldenMessages(t *testing.T) {
	golden.Message[request](t, "request")
	golden.Message[Answer](t, "answer")
	golden.Bytes(t, "numbers", fmt.Appendln(nil, Kind, look, load, awaitLoad, renewLoad, endLoad, update, endUpdate,
		Free, Claimed, Busy, Found, Absent))
}
