package call

import (
	"strings"
	"time"

	"github.com/inelpandzic/imdgo"
)

// The name of a map determines its kind and its options.
const (
	// Partitioned is a partitioned map, and the name prefix of all other partitioned maps.
	Partitioned = "partitioned"
	// Evictable is the only map from which entries may be evicted.
	Evictable = "evictable"
	// Idle is opened with MaxIdle.
	Idle = "idle"
	// Refreshed is opened with RefreshAfter.
	Refreshed = "refreshed"
	// Sums holds integer counters, for Update and Increment.
	Sums = "sums"
	// Tallies holds counters that also record the IDs of their latest updates, for Update.
	Tallies = "tallies"
	// Rows caches rows of the database. No value expires in a run, so only an invalidation removes it.
	Rows = "rows"
	// BoundedRows is Rows with the option MaxStaleness.
	BoundedRows = "bounded rows"
	// RefreshedRows is Rows with the option RefreshAfter.
	RefreshedRows = "refreshed rows"
	// Pages caches values that are built from the entry of [Rows] with the same key; see [SourceOf].
	Pages = "pages"
	// CrossedPages is Pages that are built from the other kind of map: replicated from partitioned, and vice versa.
	CrossedPages = "crossed " + Pages
	// Tagged is the name prefix of maps whose entries are tagged by [TagsOf]. In the name of a partitioned map,
	// it comes after the prefix Partitioned.
	Tagged = "tagged "
	// Lasting is the name prefix of maps whose entries outlast a run, in any release. It comes after the prefixes
	// Partitioned and Tagged.
	Lasting = "lasting "
	// Awaited is opened with WaitForAll. It has the prefix Lasting.
	Awaited = "awaited"
)

const (
	// MaxIdle is the value of [imdgo.MaxIdle] for the map [Idle].
	MaxIdle = 2 * time.Second
	// refreshAfter and refreshedTTL are the refresh interval and the TTL of the map [Refreshed].
	refreshAfter = 20 * time.Millisecond
	refreshedTTL = time.Second
	// MaxStaleness is the value of [imdgo.MaxStaleness] for the map [BoundedRows].
	MaxStaleness = time.Second
	// LongMaxStaleness replaces MaxStaleness in a map with the prefix [Lasting].
	LongMaxStaleness = 90 * time.Second
	// rowTTL is the TTL of the map [RefreshedRows].
	rowTTL = 3 * time.Second
	// RowRefreshAfter is the value of [imdgo.RefreshAfter] for the map [RefreshedRows].
	RowRefreshAfter = 300 * time.Millisecond
)

// IsPartitioned reports whether the named map is partitioned.
func IsPartitioned(name string) bool { return strings.HasPrefix(name, Partitioned) }

func isLasting(name string) bool { return strings.Contains(name, Lasting) }

// hasOwnTTL reports whether writes to the named map leave the expiry to its options, instead of passing a TTL.
func hasOwnTTL(name string) bool {
	return strings.HasSuffix(name, Idle) || strings.HasSuffix(name, Refreshed)
}

// CachesRows reports whether the named map holds rows or pages. Its options then depend on the [Release].
func CachesRows(name string) bool {
	return strings.HasSuffix(name, Rows) || strings.HasSuffix(name, Pages)
}

// SourceOf returns the map that the load function of the named map reads, if that is a map of pages.
func SourceOf(name string) (source string, ok bool) {
	prefix, isCrossed := strings.CutSuffix(name, CrossedPages)
	switch {
	case isCrossed && IsPartitioned(name):
		return strings.TrimPrefix(prefix, Partitioned) + Rows, true
	case isCrossed:
		return Partitioned + prefix + Rows, true
	}
	prefix, ok = strings.CutSuffix(name, Pages)
	return prefix + Rows, ok
}

// NestsInCache reports whether the load function of the named map makes a call that uses the cache. That is so only if
// both maps are replicated.
func NestsInCache(name string) bool {
	source, isPage := SourceOf(name)
	return isPage && !IsPartitioned(name) && !IsPartitioned(source)
}

// TagsOf returns the tags of an entry of a map with the prefix [Tagged]. Except for a page, those are the rows
// from which its value is built, such as 1 and 2 for the key "1+2".
func TagsOf(name, key string) []string {
	if strings.HasSuffix(name, Pages) {
		return []string{name + " " + key} // only this page has the tag, so its source is invalidated separately
	}
	return strings.Split(key, "+")
}

// mapOptions returns the options with which the release opens the named map.
func (r Release) mapOptions(name string) []imdgo.MapOption {
	base, tagged := strings.CutPrefix(strings.TrimPrefix(name, Partitioned), Tagged)
	opts := baseOptions(base)
	if !CachesRows(name) {
		return opts
	}
	if isLasting(name) {
		r = Release{Schema: r.Schema}
	}
	if tagged && !r.Untagged {
		opts = append(opts, imdgo.TagsFunc(func(key string, _ Value) []string { return TagsOf(name, key) }))
	}
	if r.Schema != 0 {
		opts = append(opts, imdgo.SchemaVersion(r.Schema))
	}
	if r.TTL != 0 {
		opts = append(opts, imdgo.TTL(r.TTL))
	}
	return opts
}

// baseOptions returns the options of a map whose name has neither of the prefixes Partitioned and Tagged.
func baseOptions(name string) []imdgo.MapOption {
	switch name {
	case Evictable:
		return []imdgo.MapOption{imdgo.S3FIFO}
	case Idle:
		return []imdgo.MapOption{imdgo.NoEviction, imdgo.MaxIdle(MaxIdle)}
	case Refreshed:
		return []imdgo.MapOption{imdgo.NoEviction, imdgo.TTL(refreshedTTL), imdgo.RefreshAfter(refreshAfter)}
	case BoundedRows:
		return []imdgo.MapOption{imdgo.NoEviction, imdgo.MaxStaleness(MaxStaleness)}
	case RefreshedRows:
		return []imdgo.MapOption{imdgo.NoEviction, imdgo.TTL(rowTTL), imdgo.RefreshAfter(RowRefreshAfter)}
	case Lasting + Awaited:
		return []imdgo.MapOption{imdgo.NoEviction, imdgo.WaitForAll()}
	case Lasting + BoundedRows:
		return []imdgo.MapOption{imdgo.NoEviction, imdgo.MaxStaleness(LongMaxStaleness)}
	case Lasting + RefreshedRows:
		return []imdgo.MapOption{imdgo.NoEviction, imdgo.TTL(2 * time.Hour), imdgo.RefreshAfter(time.Hour)}
	}
	return []imdgo.MapOption{imdgo.NoEviction}
}

// open returns a map with values of type V. M is an interface that both kinds of maps implement.
func open[V, M any](c *Caller, name string) (zero M, err error) {
	m, ok := c.maps.Load(name)
	if ok {
		return m.(M), nil
	}
	if IsPartitioned(name) {
		m, err = imdgo.OpenPartitionedMap[string, V](c.cache, name, c.Release.mapOptions(name)...)
	} else {
		m, err = imdgo.OpenMap[string, V](c.cache, name, c.Release.mapOptions(name)...)
	}
	if err != nil {
		return zero, err
	}
	c.maps.Store(name, m)
	return m.(M), nil
}
