//go:build nextversion

package manage

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
)

// Trial simulates a feature of a future release, for the upgrade tests. It submits an operation that older
// releases do not support to the metadata group, and to every partition of which this node holds a replica.
func (m *Manager) Trial(ctx context.Context) error {
	since := command.IntroducedIn(command.Trial)
	for _, g := range m.node.Monitor.Groups() {
		_, err := g.Writes.DoWithMinVersion(ctx, since, 0, func(dst []byte, timeout uint64) []byte {
			return binary.AppendUvarint(append(dst, byte(command.Trial)), timeout)
		})
		if errors.Is(err, errs.ErrOldMember) {
			err = fmt.Errorf("%w: %s", err, m.node.Monitor.Members().ExplainUnsupported(since))
		}
		if err != nil {
			return errs.Wrap("trial", "", err)
		}
	}
	return nil
}
