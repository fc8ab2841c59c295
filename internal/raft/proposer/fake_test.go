package proposer

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/clock"
	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/encoding/protocol"
	"github.com/inelpandzic/imdgo/internal/telemetry/metrics"
	"github.com/inelpandzic/imdgo/internal/transport"
)

// fakeNode implements all of a proposer's interfaces except State. It leads a metadata group without followers or
// limits. Its hooks may be nil.
type fakeNode struct {
	notices   atomic.Int32 // the number of commit notices
	apply     func(entry []byte) error
	accepting func()
	catchUp   func()
	prepare   func() bool

	clock        *clock.Clock
	maxEntrySize int64 // 1 MiB if zero
	expiryGroups int
	scarce       bool
}

// newProposer returns a proposer that runs on n. The time is frozen, and unknown at first.
func (n *fakeNode) newProposer(state State) *Proposer {
	n.clock = clock.New(frozenSource{}, clock.Hooks{})
	return New(Config{
		Log:     n,
		Space:   n,
		Limits:  n,
		Commits: n,
		Role:    n,
		State:   state,
		Trigger: NewTrigger(),
		Clock:   n.clock,
		Metrics: new(metrics.Node),
		Logger:  hclog.NewNullLogger(),
	})
}

func (n *fakeNode) OnAccepting() {
	if n.accepting != nil {
		n.accepting()
	}
}

func (n *fakeNode) CatchUp(context.Context) bool {
	if n.catchUp != nil {
		n.catchUp()
	}
	return true
}

func (n *fakeNode) Prepare(context.Context) bool              { return n.prepare == nil || n.prepare() }
func (n *fakeNode) Apply(entry []byte, _ time.Duration) error { return n.apply(entry) }
func (n *fakeNode) MaxEntrySize() int64                       { return cmp.Or(n.maxEntrySize, 1<<20) }
func (n *fakeNode) Notify(protocol.LogPosition)               { n.notices.Add(1) }
func (n *fakeNode) IsScarce() bool                            { return n.scarce }
func (n *fakeNode) ExpiryGroups() int                         { return max(n.expiryGroups, 1) }
func (n *fakeNode) NextTimestamp(applied int64) int64         { return n.clock.NextTimestamp(applied) }

func (*fakeNode) IsLeader() bool                            { return true }
func (*fakeNode) Applied() protocol.LogPosition             { return protocol.LogPosition{} }
func (*fakeNode) MatchIndexes() map[transport.NodeID]uint64 { return nil }
func (*fakeNode) Await(context.Context, int)                {}
func (*fakeNode) MaxVictimListSize() int                    { return 0 }
func (*fakeNode) Deferral() command.Deferral                { return 0 }
func (*fakeNode) TimestampDue(last int64) int64             { return last + TimestampInterval }
func (*fakeNode) AwaitsCommit(uint64) bool                  { return false }
func (*fakeNode) CommitNoticeDelay() time.Duration          { return 0 }
func (*fakeNode) FirstVersion() uint64                      { return 0 }
func (*fakeNode) ProtocolVersion() (uint8, bool)            { return 0, false }
