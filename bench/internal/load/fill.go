package load

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/inelpandzic/imdgo/bench/internal/system"
)

// Fill writes each of the first count keys once, in batches, with [TTL].
func Fill(ctx context.Context, n system.Node, count uint64) error {
	const callers, batch = 8, 100
	var next atomic.Uint64
	group, ctx := errgroup.WithContext(ctx)
	for c := range callers {
		group.Go(func() error {
			for ctx.Err() == nil {
				first := next.Add(batch) - batch
				if first >= count {
					return nil
				}
				var keys []string
				for i := first; i < min(first+batch, count); i++ {
					keys = append(keys, Key(i))
				}
				if err := fillBatch(ctx, n, c, keys); err != nil {
					return fmt.Errorf("filling from key %d: %w", first, err)
				}
			}
			return ctx.Err()
		})
	}
	return group.Wait()
}

// fillBatch writes one batch. It retries, because an overloaded system may reject writes temporarily.
func fillBatch(ctx context.Context, n system.Node, caller int, keys []string) (err error) {
	for range 5 {
		if err = n.SetMany(ctx, caller, keys, Value, TTL); err == nil {
			return nil
		}
		time.Sleep(100 * time.Millisecond)
	}
	return err
}
