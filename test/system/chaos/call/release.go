package call

import "time"

// Release is a version of the application. Releases differ in the options of some maps; see [CachesRows].
type Release struct {
	Untagged bool          // the maps with the prefix Tagged have no TagsFunc
	Schema   uint32        // the value of imdgo.SchemaVersion; 0 derives it from the type
	TTL      time.Duration // replaces the map's TTL, unless it is 0
}

// Releases lists the releases that may share a cluster.
var Releases = []Release{
	{},
	{Untagged: true},
	{Untagged: true, TTL: 12 * time.Second},
	{TTL: 20 * time.Second},
	{Schema: 2},
}
