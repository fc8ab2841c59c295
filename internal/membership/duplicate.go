package membership

import (
	"context"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// A duplicate is another process that advertises the same address as this node. The two cannot talk to each
// other, and each believes that it is the seed with that address. To break the tie, a seed address belongs
// to the process that it resolves to. The other process leaves its cluster. It takes another name if it can (see
// rename.go), and otherwise waits until the address no longer resolves to a duplicate.
//
// Scenario: there is one seed. Its node moves to another machine, and the DNS record is stale. An unrelated
// process of the same program, such as a batch job, starts at the old IP address and concludes that it is
// the seed. Without this rule, both processes would bootstrap a cluster.
//
// With a bootstrap quorum of one, any other process at the address counts as a duplicate, even if it
// advertises another form of the host name. Such a process still considers itself a seed, and can bootstrap
// alone.
//
// A node with a data directory never drops its data because of a DNS record. It stays in its cluster and
// keeps contacting the duplicate, which prevents the duplicate from bootstrapping. Nor does it take another
// name: the directory belongs to its name, so the node would start empty, and may have held the last copy.
//
// A duplicate does not rejoin under its IP address. If the names have moved to new machines, the old ones would
// receive votes and partitions just before they are turned off. Nor does it fail its probes because a seed has a
// quorum. If the names move before the load balancer does, no instance that receives traffic would be ready.

// addressCheckInterval is how often this node checks which process its address resolves to. It checks more
// often if a duplicate is known or could bootstrap alone.
const addressCheckInterval = 5 * time.Second

// duplicateState tracks other processes that use this node's address.
type duplicateState struct {
	lastSeen        atomic.Pointer[time.Time] // when a duplicate was last seen, or nil
	addressTaken    atomic.Bool               // this node's address is a seed, and resolves to a duplicate
	addressReleased atomic.Bool               // since lastSeen, the address has stopped resolving to the duplicate
}

func (d *duplicateState) seenWithin(age time.Duration) bool {
	seen := d.lastSeen.Load()
	return seen != nil && time.Since(*seen) < age
}

// ObserveDuplicateAddress is called when this node encounters another process with its address.
func (m *Member) ObserveDuplicateAddress() {
	now := time.Now()
	m.cfg.Process.duplicates.lastSeen.Store(&now)
	m.cfg.Process.duplicates.addressReleased.Store(false)
	c := m.duplicateAddress()
	isNew := m.cfg.Process.conflicts.add(c)
	if isNew {
		m.cfg.Log.Warn(c.Text, "event", c.Name)
	}
}

// duplicateAddress returns the conflict that reports a duplicate. Unlike other conflicts, this one cannot
// always be checked again: this node can dial the duplicate only if their shared address resolves to it.
func (m *Member) duplicateAddress() Conflict {
	return newConflict("config_mismatch", "another process also has the address %s: give each process its own address "+
		"with WithAdvertiseAddr", m.metadata.Name)
}

// addressWatcher detects whether this node's address resolves to a duplicate.
type addressWatcher struct {
	*Member
	ips           []netip.Addr          // the latest DNS result for the address
	lastResponder transport.Incarnation // the process that last responded there
	isDuplicate   bool                  // lastResponder is a duplicate
}

// watchAddress checks which process this node's address resolves to. If the address is a host name among
// the seeds, it repeats the check, because DNS records change.
func (m *Member) watchAddress(ctx context.Context) {
	w := &addressWatcher{Member: m}
	if len(m.cfg.Members) > 0 { // otherwise the node does not listen
		w.check(ctx)
	}
	m.driver.addressChecked.Store(true)
	wait.Notify(m.leaderChanged)
	_, err := netip.ParseAddrPort(m.metadata.Name)
	isHostName := err != nil
	duplicates := &m.cfg.Process.duplicates
	for m.cfg.HasSeeds && (isHostName || duplicates.seenWithin(conflictTTL)) {
		isUrgent := m.policy.BootstrapQuorum == 1 || duplicates.seenWithin(conflictTTL)
		interval := addressCheckInterval
		if isUrgent {
			interval = leaderTickInterval // a duplicate delays its bootstrap only briefly
		}
		wait.Sleep(ctx, interval)
		if ctx.Err() != nil {
			return
		}
		if !w.isSeed(ctx) {
			duplicates.addressTaken.Store(false)
		} else if isUrgent || w.mayResolveElsewhere(ctx) {
			w.check(ctx)
		}
	}
}

func (w *addressWatcher) isSeed(ctx context.Context) bool {
	return w.cfg.HasSeeds && slices.Contains(w.cfg.Seeds.Addresses(ctx, lookupInterval), w.metadata.Name)
}

// mayResolveElsewhere reports whether the address may resolve to another process. It queries only DNS,
// because a connection costs a TLS handshake.
func (w *addressWatcher) mayResolveElsewhere(ctx context.Context) bool {
	ips := w.cfg.Seeds.Resolve(ctx, w.metadata.Name)
	if len(ips) > 0 && !slices.Equal(ips, w.ips) {
		w.ips = ips
		w.lastResponder = 0
		w.isDuplicate = false
	}
	return len(ips) > 0 && w.lastResponder != w.metadata.Incarnation
}

// check dials this node's own address, and records whether a duplicate responds there.
//
// If any other process responds and this node leads, it transfers the leadership, because joining nodes
// could not reach it. Scenario: a batch job advertises a pod's fully qualified name, and becomes leader.
// Then the pod starts, and advertises a short form of that name.
func (w *addressWatcher) check(ctx context.Context) {
	dialCtx, cancel := context.WithTimeout(ctx, identifyTimeout)
	defer cancel()
	other, err := w.cfg.Pool.Identify(dialCtx, w.metadata.Name)
	isOther := err == nil && other != w.metadata.Incarnation && w.isSeed(ctx) && !w.resolvesToSeveral(ctx)
	isTaken := err == nil && w.detectDuplicate(dialCtx, other) && isOther
	if ctx.Err() == nil {
		wasTaken := w.cfg.Process.duplicates.addressTaken.Swap(isTaken)
		if wasTaken != isTaken {
			w.cfg.Process.duplicates.addressReleased.Store(!isTaken)
			wait.Notify(w.leaderChanged)
		}
	}
	if l := w.leadership(); l != nil && isOther {
		transferCtx, cancel := context.WithTimeout(ctx, rpcTimeout)
		defer cancel()
		_ = l.handleTransfer(transferCtx, "") // on error, the next check retries
	}
}

// resolvesToSeveral reports whether this node's name resolves to several IP addresses of one family. One of
// them may be this node's, so the node keeps the name even if another process responds. Scenario: the seed
// is the DNS name of a service with one container, which advertises that name. Then the service is scaled
// out.
func (w *addressWatcher) resolvesToSeveral(ctx context.Context) bool {
	ips := w.cfg.Seeds.Resolve(ctx, w.metadata.Name)
	v4 := len(slices.DeleteFunc(slices.Clone(ips), netip.Addr.Is6))
	return v4 > 1 || len(ips)-v4 > 1
}

// detectDuplicate reports whether the process at this node's address is a duplicate.
//
// Querying a duplicate for its name makes it delay its bootstrap; see contactTimeout in package lifecycle. This
// node therefore queries each incarnation only once. The exception is a node that is still in a cluster: it keeps
// querying, precisely to keep the duplicate from bootstrapping.
func (w *addressWatcher) detectDuplicate(ctx context.Context, other transport.Incarnation) bool {
	switch {
	case other == w.metadata.Incarnation:
		w.lastResponder = other
		w.isDuplicate = false
	case other != w.lastResponder || (w.isDuplicate && w.metadata.Cluster() != 0):
		found, err := w.cfg.Pool.NodeAt(ctx, w.metadata.Name, other)
		if err != nil {
			return other == w.lastResponder
		}
		w.lastResponder = other
		w.isDuplicate = found.Addr == w.metadata.Name || (w.policy.BootstrapQuorum == 1 && w.isSeed(ctx))
		if w.isDuplicate {
			w.ObserveContact(found) // if this node keeps its cluster, the other is an outsider to it
		}
	}
	if w.isDuplicate {
		w.ObserveDuplicateAddress()
	}
	return w.isDuplicate
}
