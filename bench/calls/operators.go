package main

import (
	"context"
	"runtime"
	"slices"

	"github.com/inelpandzic/imdgo"
)

func operatorRows() []row {
	return slices.Concat(
		group("Cluster", oneAndThree, with(clusterCalls, small)),
		group("API", oneAndThree,
			with(clusterRequests, fewBytes),
			with(entryRequests, fewBytes, manyBytes),
			with(tagRequests, tagged),
			with(tagBatchRequests, tagged, tagged.batched("1,000 tags", 1000)),
		),
		group("command", oneAndThree,
			with(clusterCommands, fewBytes),
			with(entryCommands, fewBytes, manyBytes),
			with(tagCommands, tagged),
		),
		group("local command", onlyOne, with(localCommands, fewBytes)),
		group("partitions", oneAndThree, partitioned(with(partitionCalls, small))),
		group("transfer", onlyThree, with(transfers, small)),
	)
}

// memStats is the floor of the calls that a service makes to monitor itself.
var memStats = floor{"runtime.ReadMemStats", plain(func(*fixture) { runtime.ReadMemStats(&sink.memStats) })}

func waitReady(_ *fixture, c *imdgo.Cache, _ []string) { check(c.WaitReady(ctx)) }
func readStats(_ *fixture, c *imdgo.Cache, _ []string) { expect(c.Stats().Entries > 0, errMissed) }

func onCluster(do func(*fixture, *imdgo.Cluster)) opener {
	return each(openCache, func(f *fixture, c *imdgo.Cache, _ []string) { do(f, c.Cluster()) })
}

// lists returns the side that calls a method whose result is not empty.
func lists[T any](method func(*imdgo.Cluster) []T) opener {
	return onCluster(func(_ *fixture, c *imdgo.Cluster) { expect(len(method(c)) > 0, errMissed) })
}

var clusterCalls = []call{
	{"Cache.Stats", stored, each(openCache, readStats), otterStats},
	{"Cache.Readable", stored, on(openCache, func(_ *fixture, c *imdgo.Cache, keys []string) {
		for range keys {
			check(c.Readable())
		}
	}), otterHit[record]()},
	{"Cache.WaitReady", stored, each(openCache, waitReady), emptyRequest},
	{"Cluster.Members + Cache.Cluster", stored, lists((*imdgo.Cluster).Members), memStats},
	{"Cluster.Metrics", stored, lists((*imdgo.Cluster).Metrics), memStats},
	{"Cluster.Maps", stored, lists((*imdgo.Cluster).Maps), memStats},
	{"Cluster.Problems", stored, onCluster(func(_ *fixture, c *imdgo.Cluster) { c.Problems() }), memStats},
	{"Cluster.Events", stored, onCluster(func(_ *fixture, c *imdgo.Cluster) {
		canceled, cancel := context.WithCancel(ctx)
		cancel() // Events then yields only the stored events
		expect(len(slices.Collect(c.Events(canceled, 0))) > 0, errMissed)
	}), memStats},
	{"Cluster.Verify", stored, onCluster(func(_ *fixture, c *imdgo.Cluster) { must(c.Verify(ctx)) }), otterAll},
	{"Cluster.Drop", emptied, onCluster(func(f *fixture, c *imdgo.Cluster) {
		check(c.Drop(ctx, f.mapName))
	}), otterClear[record]()},
}

var partitionCalls = []call{
	{"Cluster.Partitions", stored, lists((*imdgo.Cluster).Partitions), memStats},
	request("GET /v1/partitions", stored, ""),
	command("partitions", stored),
}

var transfers = []call{
	{"Cluster.TransferLeadership", once, onCluster(func(_ *fixture, c *imdgo.Cluster) {
		check(c.TransferLeadership(ctx, ""))
	}), emptyRequest},
	request("POST /v1/members/{id}", once, ""),
	command("transfer", once),
}
