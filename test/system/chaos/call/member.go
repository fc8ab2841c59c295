package call

import (
	"strings"

	"github.com/inelpandzic/imdgo"
)

// Member is a node's view of its place in a cluster.
type Member struct {
	ID, Leader string // node IDs
	Readable   bool
	Members    []string // the node IDs of all members
}

func (c *Caller) member() Member {
	s := c.cache.Stats()
	m := Member{ID: s.NodeID, Leader: s.Leader, Readable: c.cache.Readable() == nil}
	for _, other := range c.cache.Cluster().Members() {
		m.Members = append(m.Members, other.NodeID)
	}
	return m
}

// ClusterOf returns the ID of a node's cluster, or "" if it belongs to none.
func ClusterOf(cache *imdgo.Cache) string { return ClusterOfBookmark(cache.Bookmark().String()) }

// ClusterOfBookmark is like [ClusterOf], for the cluster that issued a bookmark.
func ClusterOfBookmark(bookmark string) string {
	cluster, _, _ := strings.Cut(bookmark, "-")
	return strings.TrimLeft(cluster, "0")
}
