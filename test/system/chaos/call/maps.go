package call

import (
	"slices"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo"
)

// The name of a map determines its kind and its options.
const (
	// Partitioned is a partitioned map, and the name prefix of all other partitioned maps.
	Partitioned = "partitioned"
	// Invalidation is the name prefix of all invalidation maps. They hold rows or pages.
	Invalidation = "invalidation "
	// Evictable is the only map from which entries may be evicted, except for invalidation maps.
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
	// FewRows is Rows with a MaxEntries below the number of its keys. It has the prefix Invalidation.
	FewRows = "few rows"
	// Pages caches values that are built from the entry of [Rows] with the same key; see [SourceOf].
	Pages = "pages"
	// CrossedPages is Pages that are built from a partitioned map, or if they are in one, from a replicated map.
	CrossedPages = "crossed " + Pages
	// MixedPages is Pages that are built from an invalidation map, or if they are in one, from a replicated map.
	MixedPages = "mixed " + Pages
	// Tagged is the name prefix of maps whose entries are tagged by [TagsOf]. It comes after the prefix Partitioned
	// or Invalidation.
	Tagged = "tagged "
	// Lasting is the name prefix of maps whose entries outlast a run, in any release. It follows all other prefixes.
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
	// maxFewRows is the value of [imdgo.MaxEntries] for the map [FewRows].
	maxFewRows = 3
	// rowTTL is the TTL of the map [RefreshedRows].
	rowTTL = 3 * time.Second
	// RowRefreshAfter is the value of [imdgo.RefreshAfter] for the map [RefreshedRows].
	RowRefreshAfter = 300 * time.Millisecond
)

// IsPartitioned reports whether the named map is partitioned.
func IsPartitioned(name string) bool { return strings.HasPrefix(name, Partitioned) }

// IsInvalidationMap reports whether the named map is an [imdgo.InvalidationMap].
func IsInvalidationMap(name string) bool { return strings.HasPrefix(name, Invalidation) }

// withoutKind returns a name without the prefix Partitioned or Invalidation.
func withoutKind(name string) string {
	return strings.TrimPrefix(strings.TrimPrefix(name, Partitioned), Invalidation)
}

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
	switch {
	case strings.HasSuffix(name, CrossedPages):
		return otherRows(strings.TrimSuffix(name, CrossedPages), Partitioned), true
	case strings.HasSuffix(name, MixedPages):
		return otherRows(strings.TrimSuffix(name, MixedPages), Invalidation), true
	}
	prefix, ok := strings.CutSuffix(name, Pages)
	return prefix + Rows, ok
}

// otherRows returns the rows of the given kind for a map with the given prefixes. If that map is of this kind itself,
// it returns the replicated rows.
func otherRows(prefixes, kind string) string {
	if strings.HasPrefix(prefixes, kind) {
		return withoutKind(prefixes) + Rows
	}
	return kind + withoutKind(prefixes) + Rows
}

// NestsInCache reports whether the load function of the named map makes a call that uses the cache. That is so only if
// neither map is partitioned.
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
	base, tagged := strings.CutPrefix(withoutKind(name), Tagged)
	opts := baseOptions(base)
	if IsInvalidationMap(name) {
		opts = invalidationMapOptions(base)
		r.Schema = 0 // it takes no SchemaVersion
	}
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

// baseOptions returns the options of a replicated or partitioned map, given its name without Partitioned and Tagged.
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

// invalidationMapOptions is baseOptions for an invalidation map. Only FewRows evicts values, because an eviction would
// mask a lost invalidation.
func invalidationMapOptions(name string) []imdgo.MapOption {
	if strings.HasSuffix(name, FewRows) {
		return []imdgo.MapOption{imdgo.MaxEntries(maxFewRows)}
	}
	return slices.DeleteFunc(baseOptions(name), func(o imdgo.MapOption) bool { return o == imdgo.NoEviction })
}

// open returns a replicated or partitioned map with values of type V. M is an interface that both implement.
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
