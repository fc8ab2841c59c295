//go:build nextversion

package imdgo

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
)

// Trial stands for a new function of a future release, in the tests of upgrades. It has an
// operation applied in the home group, and in all partitions of which this node has a copy.
func (c *Cache) Trial(ctx context.Context) error {
	since := command.Since(command.Trial)
	for _, g := range c.store.Node.Groups() {
		_, err := g.Writes.DoSince(ctx, since, 0, func(dst []byte, timeout uint64) []byte {
			return binary.AppendUvarint(append(dst, byte(command.Trial)), timeout)
		})
		if errors.Is(err, ErrOldMember) {
			err = fmt.Errorf("%w: %s", err, c.store.Node.Members().WhoLacks(since))
		}
		if err != nil {
			return errs.Wrap("trial", "", err)
		}
	}
	return nil
}
