package call

import (
	"strconv"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/manage"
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

// ClusterOf returns the ID of the last cluster whose log a node has applied, or "" if there is none.
func ClusterOf(cache *imdgo.Cache) string {
	id := manage.Of(cache).SeenCluster()
	if id == 0 {
		return ""
	}
	return strconv.FormatUint(id, 16)
}
