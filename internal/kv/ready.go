package kv

import (
	"context"
	"errors"
	"fmt"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/wait"
)

// This file tells whether a node can serve, and waits until it can.

// WaitReady waits until this node can serve reads and writes, or until a member accepts this client.
func (eng *Engine) WaitReady(ctx context.Context) (err error) {
	defer errs.Catch(eng.Fail, &err)
	err = eng.waitReady(ctx)
	if errors.Is(err, context.Canceled) && errors.Is(err, errs.ErrNoLeader) { // after ErrNoLeader, a program may serve
		return fmt.Errorf("%w: %v", errs.ErrCanceled, err)
	}
	return err
}

func (eng *Engine) waitReady(ctx context.Context) error {
	if eng.IsClient() {
		return errs.Wrap("waiting for a member", "", eng.callMembers(ctx, eng.client.Ping))
	}
	ctx, cancel := eng.WithTimeout(ctx)
	defer cancel()
	return errs.Wrap("waiting for readiness", "", eng.orClosed(eng.awaitReady(ctx)))
}

// awaitReady waits until the node is ready, and has checked in.
func (eng *Engine) awaitReady(ctx context.Context) error {
	for {
		if err := eng.node.Readiness.WaitReady(ctx); err != nil || eng.checkIns == nil {
			return err
		}
		err := eng.checkIns.CheckIn(forward.WaitForLeader(ctx))
		if err == nil || errors.Is(err, errs.ErrTooLarge) {
			return err
		}
		wait.Sleep(ctx, checkInRetryInterval)
		if ctx.Err() != nil {
			return errors.Join(errs.WithContext(ctx, errs.ErrTimeout), errNotCheckedIn)
		}
	}
}

// Readable returns nil if this node can serve local reads; see [node.Readiness.Serviceable].
func (eng *Engine) Readable() (err error) {
	defer errs.Catch(eng.Fail, &err)
	if err := eng.Err(); err != nil {
		return errs.Wrap("checking local reads", "", err)
	}
	if err := eng.node.Readiness.Serviceable(); err != nil {
		return errs.Wrap("checking local reads", "", err)
	}
	if eng.awaitsCheckIn() && eng.node.Readiness.Readable() == nil {
		return errs.Wrap("checking local reads", "", errNotCheckedIn)
	}
	return nil
}

// checkServing returns nil if Get finds the cluster's entries.
func (eng *Engine) checkServing() error {
	if err := eng.node.Readiness.Readable(); err != nil {
		return err
	}
	if !eng.node.IsServing() {
		return errNotCheckedIn
	}
	return nil
}

// AwaitMap waits until this node can speak for the cluster about a map. A node that is starting, or has missed the
// map's first write, would otherwise report that the map or its entries do not exist.
func (eng *Engine) AwaitMap(ctx context.Context, name string) error {
	if eng.IsClient() || (eng.checkServing() == nil && eng.node.Find(name) != nil) {
		return nil
	}
	if _, err := eng.node.Reads.Await(ctx, node.Guarantee{Linearizable: true}); err != nil {
		return eng.orClosed(err)
	}
	eng.ensureServing(ctx)
	return nil
}
