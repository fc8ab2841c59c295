package workload

import "github.com/inelpandzic/imdgo/test/system/chaos/call"

// An InvalidationMap has the guarantee of a Map. So in some runs, the workloads freshness, invalidations and tags make
// their calls on invalidation maps, and their checkers apply unchanged.

// usesInvalidationMaps reports whether the run is one of those: its seed ends in 50 to 74. No earlier planted bug
// depends on such a seed, and consecutive seeds cover the other choices that a remainder makes, such as partitions.
func (c *Client) usesInvalidationMaps() bool { return c.recorder.run.Seed%100/25 == 2 }

// invalidationRowMaps replaces rowMaps in those runs, with the prefix [call.Invalidation].
var invalidationRowMaps = []string{call.Rows, call.BoundedRows, call.RefreshedRows, call.FewRows, call.Pages}

// mixedPageMaps returns the maps of pages for which either the page or its row is in an invalidation map, but not
// both. prefix is empty, or [call.Lasting].
func mixedPageMaps(prefix string, hasPartitions bool) []string {
	names := []string{prefix + call.MixedPages, call.Invalidation + prefix + call.MixedPages}
	if hasPartitions {
		names = append(names, call.Partitioned+prefix+call.MixedPages, call.Invalidation+prefix+call.CrossedPages)
	}
	return names
}

// forInvalidationMap replaces a call that an InvalidationMap lacks with the closest one that it has.
func forInvalidationMap(req call.Call) call.Call {
	if req.Linearizable { // the next lookup on the node must still find it caught up
		req.Map = probeMap
		return req
	}
	switch req.Kind {
	case call.Get, call.Read, call.Rewrite:
		req.Kind = call.Load
	case call.GetMany:
		req.Kind = call.LoadMany
	case call.Delete:
		req.Kind = call.Invalidate
	case call.Clear:
		req.Kind = call.InvalidateAll
	}
	return req
}
