package confirm

import (
	"fmt"
	"testing"

	"github.com/inelpandzic/imdgo/internal/testutil/golden"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

func TestGoldenMessages(t *testing.T) {
	golden.Method(t, "await-all", methodAwaitAll)
	golden.Method(t, "await-applied", methodAwaitApplied)
	golden.Bytes(t, "numbers", fmt.Appendln(nil, rpc.KindConfirm))
}
