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
func (s *Engine) WaitReady(ctx context.Context) (err error) {
	defer errs.Catch(s.Fail, &err)
	err = s.waitReady(ctx)
	if errors.Is(err, context.Canceled) && errors.Is(err, errs.ErrNoLeader) { // after ErrNoLeader, a program may serve
		return fmt.Errorf("%w: %v", errs.ErrCanceled, err)
	}
	return err
}

func (s *Engine) waitReady(ctx context.Context) error {
	if s.IsClient() {
		return errs.Wrap("waiting for a member", "", s.callMembers(ctx, s.client.Ping))
	}
	ctx, cancel := s.WithTimeout(ctx)
	defer cancel()
	return errs.Wrap("waiting for readiness", "", s.orClosed(s.awaitReady(ctx)))
}

// awaitReady waits until the node is ready, and has checked in.
func (s *Engine) awaitReady(ctx context.Context) error {
	for {
		if err := s.node.Readiness.WaitReady(ctx); err != nil || s.checkIns == nil {
			return err
		}
		err := s.checkIns.CheckIn(forward.WaitForLeader(ctx))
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
func (s *Engine) Readable() (err error) {
	defer errs.Catch(s.Fail, &err)
	if err := s.Err(); err != nil {
		return errs.Wrap("checking local reads", "", err)
	}
	if err := s.node.Readiness.Serviceable(); err != nil {
		return errs.Wrap("checking local reads", "", err)
	}
	if s.awaitsCheckIn() && s.node.Readiness.Readable() == nil {
		return errs.Wrap("checking local reads", "", errNotCheckedIn)
	}
	return nil
}

// checkServing returns nil if Get finds the cluster's entries.
func (s *Engine) checkServing() error {
	if err := s.node.Readiness.Readable(); err != nil {
		return err
	}
	if !s.node.IsServing() {
		return errNotCheckedIn
	}
	return nil
}

// AwaitMap waits until this node can speak for the cluster about a map. A node that is starting, or has missed the
// map's first write, would otherwise report that the map or its entries do not exist.
func (s *Engine) AwaitMap(ctx context.Context, name string) error {
	if s.IsClient() || (s.checkServing() == nil && s.node.Find(name) != nil) {
		return nil
	}
	if _, err := s.node.Reads.Await(ctx, node.Guarantee{Linearizable: true}); err != nil {
		return s.orClosed(err)
	}
	s.ensureServing(ctx)
	return nil
}
