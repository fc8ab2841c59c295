package registry

import (
	"fmt"
	"math"
	"time"

	"github.com/inelpandzic/imdgo/internal/encoding/command"
	"github.com/inelpandzic/imdgo/internal/errs"
	"github.com/inelpandzic/imdgo/internal/store"
)

// PolicyNames lists the names of the eviction policies.
var PolicyNames = []string{command.S3FIFO: "S3FIFO", command.LRU: "LRU", command.NoEviction: "NoEviction"}

// PolicyName returns the name of a policy.
func PolicyName(p command.Policy) string {
	if int(p) < len(PolicyNames) {
		return PolicyNames[p]
	}
	return fmt.Sprintf("EvictionPolicy(%d)", uint8(p))
}

// DescribeOption returns the text for option f. An omitted option has the same text as its default value,
// so that the two compare as equal.
func DescribeOption(options command.OptionSet, f command.Field) string {
	o := options[f]
	name := "MaxEntries"
	switch f {
	case command.FieldPolicy:
		return PolicyName(command.Policy(o.Value))
	case command.FieldTTL:
		if !o.Valid {
			return "the default TTL"
		}
		return fmt.Sprintf("TTL(%v)", time.Duration(o.Value))
	case command.FieldBytes:
		name = "MaxBytes"
	}
	if !o.Valid || o.Value == math.MaxInt64 {
		return "no " + name
	}
	return fmt.Sprintf("%s(%d)", name, o.Value)
}

// limits are the options that are divided among the partitions, with the minimum for each partition.
var limits = []struct {
	field command.Field
	name  string
	least uint64
}{{command.FieldEntries, "MaxEntries", 1}, {command.FieldBytes, "MaxBytes", uint64(store.Cost(0, 0))}}

// CheckLimits returns ErrInvalid unless the options allow one entry in each of n partitions.
func CheckLimits(options []command.Option, n int) error {
	set := command.OptionSet{}.With(options...)
	for _, l := range limits {
		if o := set[l.field]; o.Valid && o.Value/uint64(n) < l.least {
			return errs.Invalidf("%s(%d): must be at least %d, so that each of the %d partitions can hold an entry",
				l.name, o.Value, l.least*uint64(n), n)
		}
	}
	return nil
}

// splitLimits returns the options for each of n partitions. It raises a limit that is too low for one entry
// per partition. Such a limit is possible because a process may register its options before it knows n.
func splitLimits(options command.OptionSet, n int) command.OptionSet {
	for _, l := range limits {
		if o := &options[l.field]; o.Valid && o.Value != math.MaxInt64 {
			o.Value = max(o.Value/uint64(n), l.least)
		}
	}
	return options
}
