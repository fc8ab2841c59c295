package partition

import (
	"context"
	"maps"
	"slices"
	"time"
)

// maxTransfers is the maximum number of partitions that are being copied to new nodes at a time.
const maxTransfers = 4

// plan decides which nodes should hold each partition, and which partitions need a new epoch (a new Raft
// group with other voters) now. It cancels obsolete transfers and advances the others.
func (c *coordinator) plan(ctx context.Context, t *placementTable, cv *clusterView) {
	held := make([][]processID, len(t.Rows))
	receiving := make([][]processID, len(t.Rows))
	for i, r := range t.Rows {
		held[i] = slices.DeleteFunc(slices.Clone(r.Voters), func(v processID) bool { return !cv.isLive(v) })
		for node := range cv.replicas { // includes transfers that a previous coordinator started
			if !r.isVoter(node) && cv.hasReplica(node, i, r.Epoch) {
				receiving[i] = append(receiving[i], node)
			}
		}
	}
	c.measureMemory(t, cv)
	cv.wantNodes = cv.memory.Fit(held, cv.eligibleNodes(), t.ReplicationFactor)
	for _, nodes := range cv.wantNodes {
		cv.replicasThatFit = append(cv.replicasThatFit, len(nodes))
	}
	if len(cv.badLinkNodes) > 0 {
		cv.avoidBadLinks(t)
	}
	spreadLeaders(cv.wantNodes, cv.badLinkNodes)
	maps.DeleteFunc(c.transfers, func(i int, node processID) bool {
		return !cv.isLive(node) || !slices.Contains(cv.wantNodes[i], node) || t.Rows[i].isVoter(node)
	})
	for i, nodes := range receiving {
		for _, node := range nodes {
			if _, started := c.transfers[i]; slices.Contains(cv.wantNodes[i], node) && !started {
				c.transfers[i] = node
			} else if c.transfers[i] != node {
				c.abandon(ctx, cv, i, t.Rows[i].Epoch, node)
			}
		}
	}
	for i := range t.Rows {
		if t.Rows[i].isPreviousCluster(c.member) {
			continue
		}
		needsEpoch := c.stepPartition(ctx, cv, i, &t.Rows[i])
		if needsEpoch {
			cv.needNewEpoch = append(cv.needNewEpoch, i)
		}
	}
}

// spreadLeaders orders each partition's nodes so that the first ones, the preferred leaders, are spread
// evenly. Nodes in avoid lead only where no other node can.
func spreadLeaders(want [][]processID, avoid []processID) {
	leads := make(map[processID]int)
	for _, node := range avoid {
		leads[node] = len(want)
	}
	for _, nodes := range want {
		slices.SortStableFunc(nodes, func(a, b processID) int { return leads[a] - leads[b] })
		leads[nodes[0]]++
	}
}

// stepPartition tracks the leader of partition i, and transfers a replica that is to move. It reports whether the
// partition must start a new epoch now.
func (c *coordinator) stepPartition(ctx context.Context, cv *clusterView, i int, r *row) bool {
	if cv.isSealed(i, r.Epoch) || slices.ContainsFunc(r.Voters, func(v processID) bool { return !cv.isLive(v) }) {
		return true
	}
	isStarting := func(v processID) bool { return i < len(cv.replicas[v]) && cv.replicas[v][i].Starting }
	if slices.ContainsFunc(r.Voters, isStarting) {
		delete(c.leaderlessSince, i)
		return false
	}
	leader := cv.leader(i, r.Epoch)
	if leader != "" {
		delete(c.leaderlessSince, i)
	} else if since, ok := c.leaderlessSince[i]; !ok {
		c.leaderlessSince[i] = time.Now()
		return false
	} else if time.Since(since) < leaderlessTimeout {
		return false
	} else {
		if len(r.Voters) == 2 {
			cv.wantNodes[i] = cv.wantNodes[i][:1] // both voters are live, but may be unable to reach each other
		}
		return true
	}
	node, started := c.transfers[i]
	if !started {
		next := slices.IndexFunc(cv.wantNodes[i], func(n processID) bool { return !r.isVoter(n) })
		if next < 0 {
			return len(cv.wantNodes[i]) < len(r.Voters) ||
				(slices.Contains(cv.badLinkNodes, leader) && !slices.Contains(cv.badLinkNodes, cv.wantNodes[i][0]))
		}
		node = cv.wantNodes[i][next]
		// Transfer one partition at a time to each node, which may have to free memory for it.
		if len(c.transfers) < maxTransfers && !slices.Contains(slices.Collect(maps.Values(c.transfers)), node) {
			c.transfers[i] = node
		}
		return false
	}
	return cv.memory.CanReceive(cv.voters, i, node) && c.transfer(ctx, cv, leader, node, i, r.Epoch)
}

// abandon cancels the transfer of a partition to a node that should no longer hold it.
func (c *coordinator) abandon(ctx context.Context, cv *clusterView, partition int, epoch uint64, node processID) {
	q := abandonRequest{epochID{partition, epoch}, node}
	for _, to := range []processID{cv.leader(partition, epoch), node} {
		if to == "" {
			continue
		}
		if _, err := callNode(ctx, c, cv, to, methodAbandon, q); err != nil {
			c.cfg.Log.Debug("failed to cancel partition transfer", "partition", partition, "node", node,
				"error", err)
		}
	}
}

// transfer starts or continues the transfer of a partition from leader to node, and reports whether node
// has caught up.
func (c *coordinator) transfer(ctx context.Context, cv *clusterView, leader, node processID, partition int,
	epoch uint64) bool {
	id := epochID{partition, epoch}
	var r transferResponse
	_, err := callNode(ctx, c, cv, node, methodReceive, receiveRequest{id})
	if err == nil {
		r, err = callNode(ctx, c, cv, leader, methodTransfer, transferRequest{id, node})
	}
	if err != nil {
		c.cfg.Log.Debug("failed to transfer partition", "partition", partition, "to", node, "error", err)
	}
	return r.CaughtUp
}
