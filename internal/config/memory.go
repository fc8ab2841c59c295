package config

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"sync"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/config/memlimit"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/memory"
	"github.com/inelpandzic/imdgo/internal/node"
	"github.com/inelpandzic/imdgo/internal/partition"
)

// MinMemory is the smallest allowed memory budget, in bytes.
const MinMemory = memory.MinBudget

// budgetSettings holds the memory options.
type budgetSettings struct {
	Percent float64 // 0 if unset
	Bytes   int64   // 0 if unset
}

func (b budgetSettings) isPercentage() bool { return b.Bytes == 0 }

func (b budgetSettings) percent() float64 { return cmp.Or(b.Percent, 20) }

// forLimit returns the memory budget for a memory limit.
func (b budgetSettings) forLimit(process memlimit.Limit) int64 {
	return cmp.Or(b.Bytes, int64(float64(process.Bytes)*b.percent()/100))
}

// budget is a memory budget that is recomputed when the memory limit of the process changes. It is safe for
// concurrent use.
type budget struct {
	settings budgetSettings
	sources  memlimit.Sources
	log      hclog.Logger

	mu           sync.Mutex     // guards the fields below
	total        int64          // the current budget, in bytes
	processLimit memlimit.Limit // the memory limit of the process; zero if unknown
	unreadable   bool           // the last attempt to read a limit failed
	limitsGC     bool           // this budget maintains the collector's soft limit
}

func newBudget(settings budgetSettings, sources memlimit.Sources, log hclog.Logger) (*budget, error) {
	process, err := sources.Read()
	if process.Bytes == 0 && settings.isPercentage() {
		return nil, errs.Wrap("determining the memory limit", "", err)
	}
	total := settings.forLimit(process)
	if total < MinMemory {
		return nil, errs.Invalidf("memory budget is %d bytes (%v%% of %d, %s), below the minimum of %d", total,
			settings.percent(), process.Bytes, process.Source, MinMemory)
	}
	b := &budget{settings: settings, sources: sources, log: log, total: total, processLimit: process}
	b.noteReadError(err)
	return b, nil
}

// noteReadError warns when the limit from which the budget derives becomes unreadable. The caller holds mu.
func (b *budget) noteReadError(err error) {
	if err != nil && !b.unreadable && b.settings.isPercentage() {
		b.log.Warn("failed to read a memory limit, so the budget may exceed it: set GOMEMLIMIT or WithMemoryBytes",
			"event", "memory_limit_unreadable", "budget_bytes", b.total, "error", err)
	}
	b.unreadable = err != nil
}

// warnIfShareOfHost warns if the budget is a percentage of the host, because the container shows no limit.
func (b *budget) warnIfShareOfHost() {
	b.mu.Lock()
	defer b.mu.Unlock()
	hasWarned := b.unreadable
	if b.settings.isPercentage() && b.processLimit.IsHostOfContainer() && !hasWarned {
		b.log.Warn("container shows no memory limit, so the budget is a share of the host's memory: "+
			"give the container itself a limit, or set GOMEMLIMIT or WithMemoryBytes",
			"event", "memory_limit_unreadable", "budget_bytes", b.total)
	}
}

// setLimitsGC makes b maintain the collector's soft limit from now on, or no longer.
func (b *budget) setLimitsGC(limitsGC bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.limitsGC = limitsGC
	b.updateSoftLimit()
}

// updateSoftLimit adjusts the collector's soft limit to the limit of the process. The caller holds mu.
func (b *budget) updateSoftLimit() {
	if !b.limitsGC {
		return
	}
	soft := memlimit.SetSoftLimit(b.processLimit)
	if soft != 0 {
		b.log.Info("set the garbage collector's soft memory limit: to override it, set GOMEMLIMIT to a size or to off",
			"event", "soft_memory_limit_set", "limit_bytes", soft, "container_bytes", b.processLimit.Bytes)
	}
}

// read rereads the memory limit, and returns the budget in bytes. It keeps the previous budget if the new
// one differs by less than 10%.
func (b *budget) read() int64 {
	process, err := b.sources.Read()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.noteReadError(err)
	// If a source such as the cgroup could not be read, never raise the budget. It would otherwise jump to
	// a share of the whole machine's memory.
	if err != nil && (process.Bytes == 0 || process.Bytes > b.processLimit.Bytes) {
		return b.total
	}
	b.processLimit = process
	b.updateSoftLimit()
	total := max(b.settings.forLimit(process), MinMemory)
	change := max(total-b.total, b.total-total)
	if change >= b.total/10 {
		b.total = total
	}
	return b.total
}

// unsafeReason explains why the budget may not fit into the process's memory, or returns "".
func (b *budget) unsafeReason() string { return b.unsafeReasonFor(b.bytes()) }

func (b *budget) bytes() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.total
}

// unsafeReasonFor explains why a budget of total bytes may not fit into the process's memory, or returns "".
func (b *budget) unsafeReasonFor(total int64) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.processLimit.Bytes == 0 || b.processLimit.Bytes == math.MaxInt64 {
		return ""
	}
	return memlimit.ReadGC().Warning(total, b.processLimit)
}

// excessiveShareReason explains why percentage budgets of total bytes leave the service too little of its container,
// or returns "". At startup, the live heap does not show yet what the service will need.
func (b *budget) excessiveShareReason(total int64) string {
	container, _ := b.sources.Cgroup() // newBudget has logged any error
	if !b.settings.isPercentage() || container == 0 || total <= container/2 {
		return ""
	}
	return fmt.Sprintf("the budget takes more than half of the container's %d MiB, so the service may not fit "+
		"beside it: lower WithMemoryPercent, or size the cache with WithMemoryBytes and GOMEMLIMIT", container>>20)
}

// A budgetSet holds the budgets of caches that share one memory limit.
type budgetSet struct {
	isProcess bool // false for a node of a test network, which must not configure the collector

	mu  sync.Mutex // guards all
	all []*budget
}

// processBudgets holds the budgets of this process's open caches.
var processBudgets = budgetSet{isProcess: true}

// add adds b, and warns if the budgets may not fit into the memory together. While the set has a percentage budget,
// the collector has a soft limit. Whoever chooses a fixed size manages the memory.
func (s *budgetSet) add(b *budget) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all = append(s.all, b)
	b.setLimitsGC(s.isProcess && b.settings.isPercentage())
	if s.isProcess {
		b.warnIfShareOfHost()
	}
	var total int64
	for _, b := range s.all {
		total += b.bytes()
	}
	switch reason := cmp.Or(b.unsafeReasonFor(total), b.excessiveShareReason(total)); {
	case reason == "":
	case len(s.all) == 1:
		b.log.Warn("memory budget may exceed available memory", "event", "memory_budget_unsafe",
			"budget_bytes", total, "reason", reason)
	default:
		b.log.Warn("combined memory budget may exceed available memory: create one cache, and open several maps",
			"event", "memory_budget_unsafe", "caches", len(s.all), "budget_bytes", total, "reason", reason)
	}
}

// remove removes b, if it is in the set.
func (s *budgetSet) remove(b *budget) {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.Index(s.all, b)
	if i < 0 {
		return
	}
	s.all = slices.Delete(s.all, i, i+1)
	b.setLimitsGC(false)
	if !slices.ContainsFunc(s.all, func(other *budget) bool { return other.settings.isPercentage() }) {
		memlimit.RemoveSoftLimit()
	}
}

// partitionSettings holds the options for partitioned maps.
type partitionSettings = node.PartitionsConfig

var defaultPartitions = partitionSettings{Shape: partition.Shape{ReplicationFactor: 2}, Percent: 50}
