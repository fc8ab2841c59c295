package health

import (
	"fmt"
	"testing"

	"github.com/inelpandzic/imdgo/internal/testutil/golden"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

func TestGoldenMessages(t *testing.T) {
	golden.Message[reportRequest](t, "report-request")
	golden.Message[Report](t, "report")
	golden.Message[pingResponse](t, "ping-response")
	golden.Bytes(t, "numbers",
		fmt.Appendf(nil, "%d %d %d %d %d %d\n", rpc.KindHealthReport, rpc.KindHealthPing, Healthy, Slow, Suspect, Dead))
}
