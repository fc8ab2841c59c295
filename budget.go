package imdgo

import (
	"cmp"
	"math"

	"github.com/inelpandzic/imdgo/internal/config/memlimit"
	"github.com/inelpandzic/imdgo/internal/raft/group"
)

// minMemory is the minimum of a memory budget, in bytes.
const minMemory = group.MinBudget

// budgetSettings are the options about memory.
type budgetSettings struct {
	percent float64 // 0: not set
	bytes   int64   // 0: not set
}

// budget returns this node's memory budget, and the application's memory. durable is whether the
// node has a data directory.
func (b budgetSettings) budget(durable bool) (group.Budget, memlimit.Limit, error) {
	process, err := memlimit.System.Smallest()
	if b.bytes != 0 {
		return group.NewBudget(b.bytes, true, durable), process, nil
	}
	if err != nil {
		return group.Budget{}, process, wrap("finding the application's memory", "", err)
	}
	percent := cmp.Or(b.percent, 20)
	total := int64(float64(process.Bytes) * percent / 100)
	if total < minMemory {
		return group.Budget{}, process, invalid("memory budget of %v %% of %d bytes (%s): that is %d bytes, and the "+
			"minimum is %d",
			percent, process.Bytes, process.Source, total, minMemory)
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
