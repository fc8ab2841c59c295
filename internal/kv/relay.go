package kv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/kv/invalidation"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/relay"
)

// This file serves the requests of clients on a member.

// serveClient serves a connection from a client.
func (eng *Engine) serveClient(conn net.Conn) {
	if err := relay.Serve(conn, eng.relayRemoval); err != nil {
		eng.Log.Debug("failed to serve a client", "from", conn.RemoteAddr(), "error", err)
	}
}

var errWaitInterrupted = errors.New("lost the leader while waiting for the other members")

// relayRemoval commits a client's removal, and waits for the other members. It bypasses the queue of invalidations,
// where a client could hide this node's entries, delay its check-ins, or cause an overflow.
func (eng *Engine) relayRemoval(r relay.Request) error {
	if eng.node.Outage() != 0 {
		return errs.ErrNoLeader
	}
	cluster := eng.node.Cluster()
	ctx, cancel := context.WithTimeout(eng.closing, relay.CommitTimeout)
	defer cancel()
	if r.IsEmpty() {
		return eng.checkQuorum(ctx)
	}
	if err := (remover{eng.node, &eng.Counters}).removeEverywhere(ctx, r); err != nil {
		return err
	}
	eng.Counters.Invalidations.Add(uint64(len(r.Keys) + len(r.Tags)))
	if r.All {
		eng.Counters.Invalidations.Add(1)
	}
	eng.node.Confirmations.Await(eng.closing)
	// Each of these ends the wait early, so the client must repeat its request.
	if eng.node.Outage() != 0 || eng.node.Cluster() != cluster {
		return errWaitInterrupted
	}
	return eng.Err()
}

// checkQuorum answers a client's ping. The absence of an outage would prove too little: a node notices one only after a
// second, even after its start.
func (eng *Engine) checkQuorum(ctx context.Context) error {
	if err := eng.node.Reads.Barrier(ctx); err != nil {
		return fmt.Errorf("%w: could not reach a quorum: %v", errs.ErrNoLeader, err)
	}
	return nil
}

var errInPartition = errors.New("removing from a partition")

// removeEverywhere applies a request in all groups that it concerns. It always starts with the metadata group, which
// checks the map's type, and after which this node knows whether there are partitions.
func (r remover) removeEverywhere(ctx context.Context, req relay.Request) error {
	err := r.removeFromMetadata(ctx, divide(req, 1))
	if errors.Is(err, errPartitionsUnknown) && r.node.Partitions().Exist() { // a starting node is about to know them
		err = r.awaitPartitions(ctx)
	}
	if err != nil {
		return err
	}
	n := r.Partitions()
	concernsPartitions := req.Type.IsPartitioned() || len(req.Tags) > 0
	if n == 0 || !concernsPartitions {
		return nil
	}
	results := panics.ForEach(divide(req, n), func(i int, removal invalidation.Removal) error {
		if len(removal.Keys)+len(removal.Tags) == 0 && !removal.All {
			return nil
		}
		return r.removeFromPartition(ctx, invalidation.Group{Index: i, Total: n}, []invalidation.Removal{removal})
	})
	if err := cmp.Or(results...); err != nil {
		return fmt.Errorf("%w: %v", errInPartition, err) // err is not wrapped, because other groups have applied it
	}
	return nil
}

// awaitPartitions waits until this node has opened the partitions, which must exist.
func (r remover) awaitPartitions(ctx context.Context) error {
	_, err := r.node.Partitions().Open(ctx)
	if err != nil {
		return fmt.Errorf("%w: %v", errPartitionsUnknown, err) // err would claim that nothing was applied
	}
	return nil
}

// divide returns the part of a request for each of n shards.
func divide(req relay.Request, n int) []invalidation.Removal {
	m := invalidation.Map{Name: req.Map, Type: req.Type}
	removals := make([]invalidation.Removal, n)
	for i := range removals {
		removals[i] = invalidation.Removal{Map: m, Tags: req.Tags, All: req.All}
	}
	for _, key := range req.Keys {
		i := shardIndex(key.Route, n)
		removals[i].Keys = append(removals[i].Keys, key.Encoded)
	}
	return removals
}
