package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// A node that has taken its name from DNS may have taken another's, from a stale record. A member keeps even a wrong
// name, because the others remember its IP address; see sighting in package rpc. But a node can join only under a name
// that leads to it. So one without a log chooses again, which has the same effect as a restart.

// A RenameError ends an incarnation, because the next one has another name.
type RenameError struct{ From, To string }

// Error names both addresses.
func (e *RenameError) Error() string {
	return fmt.Sprintf("this node changes its address from %s to %s, following DNS", e.From, e.To)
}

// watchName returns a [*RenameError] once this node should change its name, or nil once it has a log or ctx is done.
func (m *Member) watchName(ctx context.Context) error {
	mayRename := func() bool { return ctx.Err() == nil && len(m.metadata.Servers()) == 0 && !m.IsStopping() }
	for ; m.cfg.ChooseName != nil && mayRename(); wait.Sleep(ctx, addressCheckInterval) {
		current := m.metadata.Name
		if m.leadsHere(ctx, current) {
			continue
		}
		if name := m.cfg.ChooseName(); name != current && m.isVacant(ctx, name) && mayRename() {
			return &RenameError{From: current, To: name}
		}
	}
	return nil
}

// isVacant reports whether name is a seed that leads to this node, and no seed may lead to a node with that name.
//
// The records may be wrong, and that node right. It would leave as a duplicate, and take the name of the next.
func (m *Member) isVacant(ctx context.Context, name string) bool {
	mayLeadToHolder := func(seed string) bool {
		found, err := m.peers.identify(ctx, seed)
		if err != nil {
			return !errors.Is(err, transport.ErrRefused)
		}
		ctx, cancel := context.WithTimeout(ctx, identifyTimeout)
		defer cancel()
		other, _ := m.cfg.Pool.NodeAt(ctx, seed, found) // fails if this node's certificate lacks its current name
		return other.Addr == name
	}
	seeds := m.cfg.Seeds.Addresses(ctx, lookupInterval)
	return slices.Contains(seeds, name) && m.leadsHere(ctx, name) && !slices.ContainsFunc(seeds, mayLeadToHolder)
}

// leadsHere reports whether this node responds at addr, with a certificate that is valid for it.
func (m *Member) leadsHere(ctx context.Context, addr string) bool {
	found, err := m.peers.identify(ctx, addr)
	return err == nil && found == m.metadata.Incarnation
}

// Renamed makes the process forget its promises and its duplicate, as a restarted one would.
func (p *Process) Renamed() {
	p.machine.Store(nil)
	p.duplicates.addressTaken.Store(false)
	p.duplicates.addressReleased.Store(true)
}
