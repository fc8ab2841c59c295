package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/inelpandzic/imdgo/bench/internal/load"
	"github.com/inelpandzic/imdgo/bench/internal/system"
)

// ExpiryArgs describes a mass expiry, and the node whose writes are timed.
type ExpiryArgs struct {
	Node    int
	Entries uint64
	Quiet   time.Duration // how long writes are timed before the expiry
}

// ExpiryResult holds the latencies of writes in a quiet cluster and during a mass expiry.
type ExpiryResult struct {
	Quiet, During []time.Duration // before and during the expiry
	Took          time.Duration   // time from the removal of the first expired entry to that of the last
}

const (
	writeInterval = 2 * time.Millisecond
	pollInterval  = 10 * time.Millisecond
	// maxRemainingEntries is an upper bound on the entries that remain after the expiry, including imdgo's
	// internal ones.
	maxRemainingEntries = 100
)

// expiry times writes before and while many entries expire together.
func (h *Host) expiry(args ExpiryArgs) (r ExpiryResult, err error) {
	n, err := h.node(args.Node)
	if err != nil {
		return r, err
	}
	counter, ok := n.(interface{ Entries() int })
	if !ok {
		return r, system.ErrUnsupported
	}
	ctx, cancel := context.WithTimeout(context.Background(), args.Quiet+time.Minute)
	defer cancel()
	start := time.Now()
	r.Quiet, err = timeWrites(ctx, n, func() bool { return time.Since(start) > args.Quiet })
	if err != nil {
		return r, err
	}
	// All entries get the same expiry time, which must come after the last of them is written. Estimate how
	// long writing takes by writing a tenth of them first.
	start = time.Now()
	if err := load.Fill(ctx, n, 0, args.Entries/10, func() time.Duration { return load.TTL }); err != nil {
		return r, err
	}
	expiry := time.Now().Add(15*time.Since(start) + time.Second)
	if err := load.Fill(ctx, n, 0, args.Entries, func() time.Duration { return time.Until(expiry) }); err != nil {
		return r, fmt.Errorf("writing the entries before they expire: %w", err)
	}
	full := counter.Entries()
	for time.Sleep(time.Until(expiry)); counter.Entries() >= full && ctx.Err() == nil; {
		time.Sleep(pollInterval)
	}
	start = time.Now()
	r.During, err = timeWrites(ctx, n, func() bool { return counter.Entries() <= maxRemainingEntries })
	r.Took = time.Since(start)
	return r, err
}

// timeWrites starts writes at a fixed rate until done, and returns their latencies. If each write
// waited for the previous one, a long stall would count only once.
func timeWrites(ctx context.Context, n system.Node, done func() bool) (latencies []time.Duration, err error) {
	var mu sync.Mutex // guards latencies
	var writes errgroup.Group
	ticker := time.NewTicker(writeInterval)
	defer ticker.Stop()
	for i := 1; ctx.Err() == nil && (i%int(pollInterval/writeInterval) != 0 || !done()); i++ {
		<-ticker.C
		writes.Go(func() error {
			start := time.Now()
			err := n.Set(ctx, 0, fmt.Sprint("timed", i%16), load.Value, 0)
			elapsed := time.Since(start)
			mu.Lock()
			defer mu.Unlock()
			latencies = append(latencies, elapsed)
			return err
		})
	}
	err = errors.Join(writes.Wait(), ctx.Err())
	return latencies, err
}
