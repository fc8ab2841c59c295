package membership

import (
	"fmt"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/testutil/golden"
)

func TestGoldenMessages(t *testing.T) {
	golden.Message[request](t, "request")
	golden.Message[response](t, "response")
	golden.Bytes(t, "numbers", fmt.Appendln(nil, Kind, askStatus, askPromise, askRelease, askJoin, askPromote, askLeave,
		askTime, askReportReads, askState, askReadPoint, askLeaderless, askRecover, askRest, askTransfer, askRemove,
		askDrain, askTurn, askRaise, askRole, recoverManual, recoverClean, recoverUnclean))
	golden.Bytes(t, "reads", command.AppendRead(command.AppendReads(nil, "map", 1), 1<<60, 2))
}
