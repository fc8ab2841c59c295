package status

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/membership/health"
	"github.com/inelpandzic/imdgo/internal/status/catalog"
	"github.com/inelpandzic/imdgo/monitor"
)

// This file finds the problems of the partitions.

// unavailability tracks since when each partition has had no responsive replica. The duration matters
// because a partition that has just started briefly has none. localProblems updates it every second.
type unavailability struct {
	mu    sync.Mutex // guards since
	since map[int]time.Time
}

func (u *unavailability) update(partitions []monitor.Partition) {
	u.mu.Lock()
	defer u.mu.Unlock()
	next := make(map[int]time.Time)
	for _, p := range partitions {
		if len(p.Replicas) == 0 {
			next[p.ID] = time.Now()
			if since, known := u.since[p.ID]; known {
				next[p.ID] = since
			}
		}
	}
	u.since = next
}

// isPersistent reports whether a partition has been unavailable for longer than it takes the leader's
// report on the partitions to reach this node.
func (u *unavailability) isPersistent(id int) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	since, ok := u.since[id]
	return ok && time.Since(since) > 3*time.Second
}

func (s *Status) partitionProblems(partitions []monitor.Partition, rows []health.Row,
	hasLeader bool) (problems []monitor.Problem) {
	add := func(name string, match func(monitor.Partition) bool, format string) {
		var ids []string
		for _, p := range partitions {
			if match(p) {
				ids = append(ids, fmt.Sprint(p.ID))
			}
		}
		word := "partition "
		if len(ids) > 1 {
			word = "partitions "
		}
		if ids != nil {
			problems = append(problems, catalog.New(name, "", fmt.Sprintf(format, word+strings.Join(ids, ", "))))
		}
	}
	add("partition_lost",
		func(p monitor.Partition) bool { return p.Lost > 0 && time.Since(p.LostAt) < lossWindow },
		"%s lost all replicas within the last hour and restarted empty: reload the entries")
	if !hasLeader {
		return problems // without a leader, the view of the partitions is stale
	}
	isUnavailable := func(p monitor.Partition) bool { return len(p.Replicas) == 0 && s.unavailable.isPersistent(p.ID) }
	isUnderReplicated := func(p monitor.Partition) bool {
		return len(p.Replicas) < p.DesiredReplicas && !isUnavailable(p)
	}
	add("partition_unavailable", isUnavailable,
		"reads and writes fail in %s, because no replica responds: start the missing members")
	add("partition_under_replicated", func(p monitor.Partition) bool { return isUnderReplicated(p) && !p.OutOfMemory },
		"the cluster is restoring missing replicas of %s: do not stop any member until it has finished")
	add("partition_out_of_memory", func(p monitor.Partition) bool { return isUnderReplicated(p) && p.OutOfMemory },
		"missing replicas of %s cannot be restored, because NoEviction entries use all memory: add a "+
			"member, raise the memory budget, or delete entries")
	add("partition_full", func(p monitor.Partition) bool { return p.Full },
		"entries are evicted or writes are rejected in %s, although other partitions have room. Spread large "+
			"groups of keys over several PartitionKeys, or raise the memory budget or the map's limits")
	add("partition_zone_dependent", func(p monitor.Partition) bool { return dependsOnOneZone(p, rows) },
		"one zone holds all or most replicas of %s, so a zone failure would lose entries: add members in other "+
			"zones until the zones are balanced")
	return problems
}

// dependsOnOneZone reports whether losing one zone would lose the partition: one of several zones holds all
// its replicas, or one of three or more zones holds a majority of them.
func dependsOnOneZone(p monitor.Partition, rows []health.Row) bool {
	replicas := make(map[string]int)
	largest := 0
	for _, row := range rows {
		n := replicas[row.Zone]
		if slices.Contains(p.Replicas, row.NodeID) {
			n++
		}
		replicas[row.Zone] = n // a zone without replicas counts too
		largest = max(largest, n)
	}
	delete(replicas, "")
	holdsAll := len(replicas) > 1 && largest == len(p.Replicas)
	holdsMajority := len(replicas) > 2 && 2*largest > len(p.Replicas)
	return largest > 1 && (holdsAll || holdsMajority)
}
