package lease

import (
	"fmt"
	"testing"

	"github.com/inelpandzic/imdgo/internal/testutil/golden"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

func TestGoldenMessages(t *testing.T) {
	golden.Method(t, "batch", methodBatch)
	golden.Method(t, "await-load", methodAwaitLoad)
	golden.Method(t, "acquire-update", methodAcquireUpdate)
	golden.Method(t, "release-update", methodReleaseUpdate)
	golden.Method(t, "check-tags", methodCheckTags)
	golden.Bytes(t, "numbers", fmt.Appendln(nil, rpc.KindLease, Denied, Granted, Busy, Found))
}
