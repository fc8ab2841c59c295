package demo

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/inelpandzic/imdgo/monitor"
)

// partition writes to a partitioned map, kills a node, and checks that the others still serve all entries.
func (d *demo) partition() {
	const count = 1000
	keys := make([]string, 2*count)
	for i := range keys {
		keys[i] = fmt.Sprint("partitioned ", i)
	}
	fmt.Fprintf(d.out, "\n6. %d entries are partitioned across the nodes, with two replicas each.\n", count)
	writer := d.nodes[0]
	victim := d.nodes[1]
	d.call(writer, "SetPartitioned", keys[:count], new(time.Duration))
	d.waitReady()
	d.drawReplicas(writer)

	victim.Kill()
	var latency time.Duration
	d.call(writer, "SetPartitioned", keys[count:], &latency)
	correct := 0
	d.call(writer, "CountPartitioned", keys, &correct)
	d.check(correct == len(keys), "Killed %s. All partitions accepted writes again after %v, and %d of %d "+
		"entries are readable.", victim.name, roundDuration(latency), correct, len(keys))
	d.start(victim)
	d.waitReady()
}

// drawReplicas draws the placement of the partitions.
func (d *demo) drawReplicas(p *process) {
	var partitions []monitor.Partition
	incomplete := func(q monitor.Partition) bool { return len(q.Replicas) < 2 }
	start := time.Now()
	for len(partitions) == 0 || (slices.ContainsFunc(partitions, incomplete) && time.Since(start) < checkTimeout) {
		partitions = nil
		d.call(p, "Partitions", 0, &partitions)
		time.Sleep(pollInterval)
	}
	for _, n := range d.nodes {
		id := d.stats(n).NodeID
		held := 0
		var row strings.Builder
		for _, q := range partitions {
			if slices.Contains(q.Replicas, id) {
				held++
				row.WriteString("█")
			} else {
				row.WriteString("·")
			}
		}
		fmt.Fprintf(d.out, "   %-15s %s  %d of %d partitions\n", n.name, row.String(), held, len(partitions))
	}
	d.check(!slices.ContainsFunc(partitions, incomplete), "Each of the %d partitions has two replicas.",
		len(partitions))
}
