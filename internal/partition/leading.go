package partition

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/placement"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

// maxLeaderless is how long a partition may be without a leader before its next generation
// begins.
const maxLeaderless = time.Second

// leading is the work of the home leader: it changes the placement table when nodes come and go.
type leading struct {
	*Partitions
	member     *membership.Member
	roster     looker
	leaderless map[int]time.Time // since when a partition has had no leader
	filling    map[int]string    // the nodes that are about to receive a partition
	usage      []placement.Usage // at the last look
}

// looker knows how the members do, see [health.Roster].
type looker interface {
	Look(ctx context.Context, slow []string) *health.Table
	Table() *health.Table
}

func newLeading(p *Partitions, m *membership.Member) *leading {
	return &leading{Partitions: p, member: m, roster: m.Roster, leaderless: make(map[int]time.Time),
		filling: make(map[int]string)}
}

// tell sends a request to a node. If any member has got worse since the look, tell waits only for
// nodes that are well, because the partitions of that member need the next look soon.
func tell[Req, Resp any, Q request[Req, Resp], R response[Resp]](ctx context.Context, l *leading, k *look, node string,
	method rpc.Method[Req, Resp], q Req) (none Resp, err error) {
	if now := l.roster.Table(); now.Row(string(serverOf(node))).Health != health.Well &&
		slices.ContainsFunc(now.Rows, func(r health.Row) bool { return r.Health > k.members.Row(r.NodeID).Health }) {
		return none, fmt.Errorf("%s does not answer in time", node)
	}
	return call[Req, Resp, Q, R](ctx, l.Partitions, l.member, node, method, q)
}
