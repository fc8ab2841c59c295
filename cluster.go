package imdgo

import (
	"context"
	"fmt"
	"runtime/debug"
	"slices"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/monitor"
)

// Cluster is all nodes together, as an operator sees them.
type Cluster struct{ cache *Cache }

// Cluster returns the API with which an operator inspects and manages the whole cluster. Package
// admin serves it over HTTP.
func (c *Cache) Cluster() *Cluster { return &Cluster{c} }

// Members returns all members of the cluster, including those that do not answer. It does not talk
// to other nodes. The figures are the leader's, and at most 2 s old. On a node without a vote, lag
// and memory can be older: by 1 s with 20 members, and by 2 s with 30. If no leader is known,
// Members returns this node's own view. Before the node belongs to a cluster, the result is empty.
func (c *Cluster) Members() []monitor.Member {
	defer panics.Catch(c.cache.fail)
	rows, partitions := c.cache.node.Members().Rows, c.Partitions()
	members := make([]monitor.Member, len(rows))
	for i, row := range rows {
		members[i] = row.Member
		members[i].StopBlocker = needed(row, rows, partitions)
	}
	return members
}

// needed returns the reason why a member must not stop now, "" if it may.
func needed(row health.Row, rows []health.Row, partitions []monitor.Partition) string {
	voters, missing := countVoters(rows)
	switch {
	case row.Error != "":
		return "" // a member that does not answer may have stopped already
	case len(rows) == 1:
		return "it is the only member"
	case row.Votes() && voters-missing-1 < voters/2+1 && !(voters == 2 && missing == 0 && !row.Durable):
		// Close of one of two nodes takes it out of the cluster
		if missing == 0 {
			return fmt.Sprintf("writes would wait until it is back, because they need all %d voters", voters)
		}
		return fmt.Sprintf("writes would fail, because %d of %d voters are missing", missing, voters)
	}
	for _, p := range partitions {
		if p.OutOfMemory && slices.Equal(p.Replicas, []string{row.NodeID}) {
			return fmt.Sprintf("it has the last copy of partition %d, and entries with NoEviction leave no room for "+
				"another copy: add a member, or delete entries", p.ID)
		}
		if p.DesiredReplicas > 1 && len(p.Replicas) == 1 && p.Replicas[0] == row.NodeID {
			return fmt.Sprintf("partition %d has no other copy at the moment", p.ID)
		}
	}
	return ""
}

// Recover is for a cluster that has lost its majority. It makes this node continue without the
// unreachable voters. The node begins another cluster with its own data, and leads it. Recover
// returns when this node takes writes again.
//
// Usually Recover is not necessary: start the missing nodes, and the cluster heals by itself. Call
// Recover if their machines are gone for good.
//
// Recover can also prevent a loss of data. If more than half of the voters have crashed without
// data directories, their restart empties the cache. To prevent that, call Recover before you
// restart them.
//
// Recover returns ErrInvalid, and changes nothing, in two cases: the cluster still has a majority,
// or a reachable node has newer data. The error names that node: call Recover there. Call Recover
// on one node only. [Stats] says whether the majority is lost. [Cluster.Members] shows which nodes
// are missing. With a data directory, Recover also works after a restart.
//
// The other nodes that answer join the new cluster, and receive this node's replicated maps. The
// missing nodes do the same when they return. Their own data is lost. If the missing nodes were
// only cut off, and have kept running as a majority, you now have two clusters. Both log an error,
// and stay apart. To repair that, call [Cache.Leave] on every node of one cluster, and restart
// those nodes.
//
// The cluster keeps all writes that this node has stored. Acknowledged writes that had not reached
// this node are lost. A partition survives if a node that answers has a copy. The other partitions
// begin again without entries. Tokens of the former cluster are not valid any more, see [Bookmark].
func (c *Cluster) Recover(ctx context.Context) (err error) {
	defer forward.Catch(c.cache.fail, &err)
	return wrap("recovering the cluster", "", c.cache.node.Recover(ctx))
}

// modulePath is the path of imdgo's module.
const modulePath = "github.com/inelpandzic/imdgo"

// release returns the release of imdgo that the program was built with. It is "(devel)" in imdgo's
// own repository.
func release() string {
	const unknown = "(devel)"
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return unknown
	}
	for _, m := range append(info.Deps, &info.Main) {
		if m.Path == modulePath && m.Version != "" {
			return m.Version
		}
	}
	return unknown
}
