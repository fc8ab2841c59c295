package health

import (
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/fsm"
	"github.com/inelpandzic/imdgo/internal/encoding/value"
	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/internal/transport/rpc"
)

const (
	// maxFloat bounds every floating-point number, so that sums over all members stay finite even as a
	// float32.
	maxFloat = 1e15
	// maxBucketCount bounds every histogram bucket, so that sums do not overflow.
	maxBucketCount = 1 << 40
	// maxMapBytes is the approximate size limit for the map statistics in a report.
	maxMapBytes = 100 << 10
	// bytesPerMap is the approximate size of one map's statistics, excluding its name.
	bytesPerMap = 250
	// maxAliases is the maximum number of aliases of a node: a static seed, and an address in DNS.
	maxAliases = 2
	// MaxPartitions is the maximum number of partitions.
	MaxPartitions = 32
)

// The range to which times are clamped, because JSON requires four-digit years.
var (
	minTime = time.Unix(0, 0).UTC()
	maxTime = time.Date(9999, 12, 30, 0, 0, 0, 0, time.UTC) // in every time zone
)

// decode decodes and sanitizes a report or a report request. Charts, metrics and JSON require finite
// numbers, four-digit years and valid UTF-8. The sender may be buggy, and its report reaches the console of
// every node.
func decode[T any](b []byte, message *T) error {
	if err := value.Unmarshal(b, rpc.MaxBody, message); err != nil {
		return err
	}
	sanitize(reflect.ValueOf(message).Elem())
	return nil
}

// sanitize recursively clamps the settable value v to valid ranges.
func sanitize(v reflect.Value) {
	switch v.Kind() {
	case reflect.Float64:
		if n := v.Float(); math.IsNaN(n) {
			v.SetFloat(0)
		} else {
			v.SetFloat(min(max(n, -maxFloat), maxFloat))
		}
	case reflect.String:
		v.SetString(strings.ToValidUTF8(v.String(), "\uFFFD"))
	case reflect.Slice:
		for i := range v.Len() {
			sanitize(v.Index(i))
		}
	case reflect.Pointer:
		sanitize(v.Elem())
	case reflect.Map:
		sanitizeMap(v)
	case reflect.Struct:
		sanitizeStruct(v)
	}
}

// SanitizeAliases bounds the aliases that another node has sent, and makes them printable. It modifies its argument.
func SanitizeAliases(aliases []string) []string {
	aliases = aliases[:min(len(aliases), maxAliases)]
	for i, alias := range aliases {
		aliases[i] = transport.Sanitize(alias)
	}
	return aliases
}

func sanitizeStruct(v reflect.Value) {
	switch s := v.Addr().Interface().(type) {
	case *time.Time:
		if s.IsZero() {
			*s = time.Time{}
		} else if s.Before(minTime) {
			*s = minTime
		} else if s.After(maxTime) {
			*s = maxTime
		}
		return
	case *Stats:
		clampBuckets(s.Latency)
		clampBuckets(s.LoadLatency)
		s.TruncateMaps()
		s.Logs = s.Logs[:min(len(s.Logs), MaxPartitions+1)]
	case *AppliedLog:
		s.Checkpoints = s.Checkpoints[:min(len(s.Checkpoints), fsm.MaxCheckpoints)]
	case *MemberInfo: // these strings end up in logs and on terminals
		s.Release = transport.Sanitize(s.Release)
		s.Zone = transport.Sanitize(s.Zone)
		s.Aliases = SanitizeAliases(s.Aliases)
		s.State = transport.Sanitize(s.State)
	case *memberRecord:
		s.Mismatches = s.Mismatches[:min(len(s.Mismatches), MaxPartitions+1)]
		s.Aliases = SanitizeAliases(s.Aliases)
		for _, text := range []*string{&s.ID, &s.Error, &s.Release, &s.Zone, &s.State, &s.SlowReason} {
			*text = transport.Sanitize(*text)
		}
	case *ReplicaStats:
		s.Budget = max(s.Budget, 0)
		s.Replicas = s.Replicas[:min(len(s.Replicas), MaxPartitions)]
		s.Total = max(s.Total, s.Budget)
	case *Replica:
		s.Used = max(s.Used, 0)
		s.Entries = max(s.Entries, 0)
	case *reportRequest:
		s.Partitions = s.Partitions[:min(len(s.Partitions), MaxPartitions)]
	}
	for _, field := range v.Fields() {
		sanitize(field)
	}
}

func clampBuckets(counts []uint64) {
	for i, n := range counts {
		counts[i] = min(n, maxBucketCount)
	}
}

// TruncateMaps drops the statistics of cache maps until the rest fit in maxMapBytes, because the health table
// must fit in one message. It drops the maps whose names sort last, so that all nodes report the same ones.
func (s *Stats) TruncateMaps() {
	size := 0
	for _, name := range slices.Sorted(maps.Keys(s.Maps)) {
		size += bytesPerMap + len(name)
		if size >= maxMapBytes {
			delete(s.Maps, name)
		}
	}
}

// sanitizeMap rebuilds a map, because map keys and elements are not settable.
func sanitizeMap(v reflect.Value) {
	if v.IsNil() {
		return
	}
	sanitized := reflect.MakeMapWithSize(v.Type(), v.Len())
	key := reflect.New(v.Type().Key()).Elem()
	element := reflect.New(v.Type().Elem()).Elem()
	for pair := v.MapRange(); pair.Next(); {
		key.Set(pair.Key())
		element.Set(pair.Value())
		sanitize(key)
		sanitize(element)
		sanitized.SetMapIndex(key, element)
	}
	v.Set(sanitized)
}
