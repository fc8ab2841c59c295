package histories

import (
	"context"
	"time"
)

// commandTimeout is how long an operator waits for a command.
const commandTimeout = 3 * time.Second

// recoverAlone kills all other processes of the service, and calls Recover. It returns as soon as the node
// logs its recovery.
func (n *node) recoverAlone() {
	for _, other := range n.nodes {
		if other != n {
			other.crash(false)
		}
	}
	cache := n.process()
	if cache == nil {
		return
	}
	openSpan(&n.voterDrops, n.start)
	defer closeSpan(n.voterDrops, n.start)
	now := time.Since(n.start)
	n.mu.Lock()
	n.recoverCalls = append(n.recoverCalls, span{now, now + commandTimeout})
	n.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	n.closing.Go(func() {
		defer cancel()
		_ = cache.Cluster().Recover(ctx) // the node may have no cluster, or need no recovery
	})
	for step := ""; step != "cluster_recovered" && ctx.Err() == nil; {
		select {
		case step = <-n.stepLogged:
		case <-ctx.Done():
		}
	}
}
