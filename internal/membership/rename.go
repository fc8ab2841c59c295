package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// Suppose that b starts at the previous IP address of c, and takes the name of c from a stale DNS record. Once the
// record is corrected, that name no longer leads to b, so b cannot join, and would stay outside until it is restarted.
//
// So a node without a log chooses its name again, which has the same effect as a restart. A member keeps even a wrong
// name, because the others remember its IP address; see sighting.go in package rpc. It cannot tell a wrong name from a
// wrong record, and would empty a healthy cache.

// A RenameError ends an incarnation, because the next one has another name.
type RenameError struct{ From, To string }

// Error names both addresses.
func (e *RenameError) Error() string {
	return fmt.Sprintf("this node changes its address from %s to %s, following DNS", e.From, e.To)
}

// watchName calls stop with a [*RenameError] if this node should change its name before it has a log.
func (m *Member) watchName(ctx context.Context, stop context.CancelCauseFunc) {
	for m.mayRename(ctx) {
		name, ok := m.findBetterName(ctx)
		if ok && m.mayRename(ctx) { // the node may have joined during the search
			stop(&RenameError{From: m.metadata.Name, To: name})
			return
		}
		wait.Sleep(ctx, addressCheckInterval)
	}
}

// mayRename reports whether this node has inferred its name, keeps running, and would lose no log with it.
func (m *Member) mayRename(ctx context.Context) bool {
	return m.cfg.ChooseName != nil && ctx.Err() == nil && !m.IsStopping() && len(m.metadata.Servers()) == 0
}

// findBetterName returns the name that a restart would give this node, if its current name no longer leads to it. The
// new name must be a seed that does, and that no other node may have.
//
// The records may be wrong, and that other node right. It would leave as a duplicate, and take the name of the next.
func (m *Member) findBetterName(ctx context.Context) (name string, ok bool) {
	if m.leadsHere(ctx, m.metadata.Name) {
		return "", false
	}
	name = m.cfg.ChooseName()
	seeds := m.cfg.Seeds.Addresses(ctx, lookupInterval)
	if name == m.metadata.Name || !slices.Contains(seeds, name) || !m.leadsHere(ctx, name) {
		return "", false
	}
	for _, seed := range seeds {
		if m.mayLeadTo(ctx, seed, name) {
			return "", false
		}
	}
	return name, true
}

// mayLeadTo reports whether a node with the given name may be running at seed.
func (m *Member) mayLeadTo(ctx context.Context, seed, name string) bool {
	incarnation, err := m.peers.identify(ctx, seed)
	if err != nil {
		return !errors.Is(err, transport.ErrRefused)
	}
	ctx, cancel := context.WithTimeout(ctx, identifyTimeout)
	defer cancel()
	found, err := m.cfg.Pool.NodeAt(ctx, seed, incarnation)
	if ctx.Err() != nil || errors.Is(err, rpc.ErrUnreachable) || errors.Is(err, rpc.ErrWrongIncarnation) {
		return true
	}
	// A node hangs up without telling its name if this node's certificate lacks the current one. That shows that the
	// current name is wrong, and not the record.
	return found.Addr == name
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
