package call

import (
	"context"
	"strconv"
	"strings"

	"github.com/inelpandzic/imdgo/internal/transport"
	"github.com/inelpandzic/imdgo/monitor"
)

// events returns the cluster's stored events with the given name.
func (c *Caller) events(name string) (all []monitor.Event) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	for e := range c.cache.Cluster().Events(ctx, 0) {
		if e.Name == name {
			all = append(all, e)
		}
	}
	return all
}

// lostWith returns the value of [Partition.LostWith].
func (c *Caller) lostWith(p monitor.Partition) (addresses []string) {
	if p.Lost != 1 { // the events of different leaders arrive in any order
		return nil
	}
	var lists []string
	for _, e := range c.events("partition_lost") {
		if e.Details["partition"] == strconv.Itoa(p.ID) {
			lists = append(lists, e.Details["replicas"])
		}
	}
	if len(lists) != 1 { // a leader has died with its event, or before it committed the loss
		return nil
	}
	for id := range strings.FieldsSeq(strings.Trim(lists[0], "[]")) {
		addresses = append(addresses, transport.TrimIncarnation(id))
	}
	return addresses
}
