package node

import (
	"context"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// budgetCheckInterval is how often the memory budget is recomputed from the memory limit of the
	// process.
	budgetCheckInterval = time.Minute
	// budgetDecreaseDelay is how long a lower limit must last before the budget is lowered. A program may
	// lower GOMEMLIMIT briefly to force a garbage collection. The smallest budget limits the whole cluster,
	// so reacting to such a dip would evict cache entries on all nodes.
	budgetDecreaseDelay = 2 * time.Second
)

// watchMemoryLimit adjusts the memory budget to the memory limit of the process until ctx is done.
func watchMemoryLimit(ctx context.Context, gs groups, readBudget func() int64, log hclog.Logger) {
	for {
		wait.Sleep(ctx, budgetCheckInterval)
		if ctx.Err() != nil {
			return
		}
		oldBudget := gs.metadata.Budget().Total
		newBudget := readBudget()
		if newBudget < oldBudget {
			wait.Sleep(ctx, budgetDecreaseDelay)
			newBudget = max(newBudget, readBudget())
		}
		if newBudget != oldBudget && ctx.Err() == nil {
			gs.partitions.Resize(newBudget)
			log.Info("adjusted memory budget to new memory limit", "event", "memory_budget_changed",
				"budget_bytes", newBudget, "previous_budget_bytes", oldBudget)
		}
	}
}
