package node

import (
	"context"
	"errors"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/membership"
	"github.com/inelpandzic/imdgo/internal/membership/operator"
)

// transferAll transfers the leadership and all partition replicas to other members. It reports whether it
// succeeded.
func (n *Node) transferAll(ctx context.Context, m *membership.Member) bool {
	ctx, cancel := n.metadata.Writes.WithTimeout(ctx)
	defer cancel()
	err := n.partitions.Drain(ctx, true)
	if m.Metadata().IsLeader() {
		err = errors.Join(err, m.StepDown(ctx))
	}
	if err != nil {
		n.cfg.Logger.Debug("failed to transfer leadership and replicas", "error", err)
	}
	return err == nil && !m.Metadata().IsLeader()
}

// Operate runs an administrative action, such as draining a member, under the default timeout.
func (n *Node) Operate(ctx context.Context, action func(*operator.Operator, context.Context) error) error {
	ctx, cancel := n.metadata.Writes.WithTimeout(ctx)
	defer cancel()
	m := n.member.Load()
	if m == nil {
		return errors.Join(n.metadata.Writes.Err(), errs.ErrNoLeader)
	}
	return action(m.Operator, ctx)
}
