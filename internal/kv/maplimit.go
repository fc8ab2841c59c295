package kv

import (
	"context"
	"fmt"
	"time"

	"github.com/inelpandzic/imdgo/internal/errs"
)

// Suppose that a program opens a map for each of 20,000 tenants. Even an empty map takes memory, which the budget does
// not cover, so the process would grow by over 500 MiB without any error. So new maps are refused once that memory
// alone would exceed the budget.
//
// A refusal must never keep a program from its entries. So it concerns only a map that is known not to exist.

const (
	// mapCost is the memory of a replicated map with one small entry, in bytes. TestMapsBeyondTheBudgetAreRefused
	// measures it.
	mapCost = 25 << 10
	// minMaps is the number of maps that a process can open beside the default map, with any budget, and however many
	// the cluster has.
	minMaps = 1000
	// maxCatchUpWait is how long opening a map at the limit waits to learn of the newest maps.
	maxCatchUpWait = time.Second
)

// checkMapLimit returns ErrFull if the named map is new, and this process has no memory for it.
func (eng *Engine) checkMapLimit(name string) error {
	if eng.knowsMap(name) || !eng.isAtMapLimit() {
		return nil
	}
	eng.Counters.records.sweep() // maps may have been dropped
	if !eng.isAtMapLimit() || !eng.catchUpOnMaps() || eng.knowsMap(name) {
		return nil
	}
	return fmt.Errorf("%w: there are %d maps, whose fixed cost of %d KiB each fills the memory budget: use one map "+
		"with the tenant in the key, drop unused maps, or raise the budget", errs.ErrFull, eng.numMaps(), mapCost>>10)
}

// knowsMap reports whether this node holds a map, or this process has it open.
func (eng *Engine) knowsMap(name string) bool {
	return eng.Counters.records.isInUse(name) || eng.node.Find(name) != nil
}

func (eng *Engine) isAtMapLimit() bool {
	return eng.Counters.records.numInUse() > minMaps && int64(eng.numMaps()+1)*mapCost > eng.node.MemoryBudget()
}

// numMaps returns an upper bound for the number of times that this process pays mapCost. It pays one part for each map
// that it has open, and the other for each that exists.
func (eng *Engine) numMaps() int {
	return max(eng.Counters.records.numInUse(), eng.node.MetadataState().NumMaps())
}

// catchUpOnMaps waits until this node holds all maps that exist, and reports whether it does.
func (eng *Engine) catchUpOnMaps() bool {
	if eng.IsClient() || eng.checkServing() != nil || eng.node.Outage() != 0 {
		return false
	}
	ctx, cancel := context.WithTimeout(eng.closing, maxCatchUpWait)
	defer cancel()
	return eng.node.Reads.Barrier(ctx) == nil
}
