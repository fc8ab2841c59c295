package membership

import (
	"fmt"
	"testing"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/membership/lifecycle"
	"github.com/inelpandzic/imdgo/internal/testutil/golden"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

func TestGoldenMessages(t *testing.T) {
	golden.Method(t, "status", methodStatus)
	golden.Method(t, "promise", methodPromise)
	golden.Method(t, "release", methodReleasePromise)
	golden.Method(t, "join", methodJoin)
	golden.Method(t, "promote", methodPromote)
	golden.Method(t, "demote", methodDemote)
	golden.Method(t, "leave", methodLeave)
	golden.Method(t, "role", methodCheckRole)
	golden.Method(t, "recover", methodRecover)
	golden.Method(t, "leader-probe", methodLeaderProbe)
	golden.Method(t, "read-index", methodReadIndex)
	golden.Method(t, "timestamp", methodTimestamp)
	golden.Method(t, "snapshot", methodSnapshot)
	golden.Method(t, "report-reads", methodReportReads)
	golden.Method(t, "upgrade", methodUpgrade)
	golden.Method(t, "transfer", methodTransfer)
	golden.Method(t, "remove", methodRemove)
	golden.Bytes(t, "numbers", fmt.Appendln(nil, rpc.KindMembership, lifecycle.RecoverManual, lifecycle.RecoverClean,
		lifecycle.RecoverNewestLog))
	golden.Bytes(t, "states", fmt.Appendf(nil, "%d\n", []lifecycle.State{lifecycle.Discovering, lifecycle.Promised,
		lifecycle.Bootstrapping, lifecycle.Resuming, lifecycle.Joining, lifecycle.CatchingUp, lifecycle.Active,
		lifecycle.Leaderless, lifecycle.Recovering, lifecycle.Stopped}))
	golden.Bytes(t, "reads", command.AppendRead(command.AppendReads(nil, "map", 1), 1<<60, 2))
}
