package config

import (
	"cmp"
	"math"

	"github.com/inelpandzic/imdgo/internal/config/memlimit"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/partition"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// MinMemory is the minimum of a memory budget, in bytes.
const MinMemory = group.MinBudget

// budgetSettings are the options about memory.
type budgetSettings struct {
	Percent float64 // 0: not set
	Bytes   int64   // 0: not set
}

// budget returns this node's memory budget, and the application's memory. durable is whether the
// node has a data directory.
func (b budgetSettings) budget(durable bool) (group.Budget, memlimit.Limit, error) {
	process, err := memlimit.System.Smallest()
	if b.Bytes != 0 {
		return group.NewBudget(b.Bytes, true, durable), process, nil
	}
	if err != nil {
		return group.Budget{}, process, errs.Wrap("finding the application's memory", "", err)
	}
	percent := cmp.Or(b.Percent, 20)
	total := int64(float64(process.Bytes) * percent / 100)
	if total < MinMemory {
		return group.Budget{}, process, errs.Invalidf("memory budget of %v %% of %d bytes (%s): that is %d bytes, "+
			"and the minimum is %d", percent, process.Bytes, process.Source, total, MinMemory)
	}
	return group.NewBudget(total, false, durable), process, nil
}

// misfit returns the reason why a budget may not hold in the application's memory, or "".
func misfit(b group.Budget, process memlimit.Limit) string {
	if process.Bytes == 0 || process.Bytes == math.MaxInt64 {
		return ""
	}
	return memlimit.ReadGC().Warning(b.Total(), process)
}

// partitionSettings are the options about partitioned maps.
type partitionSettings struct {
	Shape   partition.Shape
	Percent float64
	Zone    string
}

var defaultPartitions = partitionSettings{Shape: partition.Shape{Copies: 2}, Percent: 50}

// config returns the settings of a node with a memory budget.
func (s partitionSettings) config(budget int64) node.PartitionsConfig {
	// The replicated maps keep a little: they have the table of the partitions.
	rest := max(int64(float64(budget)*(100-s.Percent)/100), min(budget/2, MinMemory))
	return node.PartitionsConfig{Shape: s.Shape, Budget: budget - rest, Zone: s.Zone}
}
