package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/internal/subprocess"
	"github.com/inelpandzic/imdgo/monitor"
)

// budget is the memory of an instance. It is fixed, so that the rows do not depend on the machine's memory.
const budget = 256 << 20

var silent = imdgo.WithLogger(slog.New(slog.DiscardHandler))

// A cluster is a single instance without a port, or several instances on loopback.
type cluster struct {
	caches  []*imdgo.Cache
	options []imdgo.Option // those that a client needs too
	err     error          // of the start
}

// cluster returns the group's cluster of the given name. The first call starts it.
func (f *fixture) cluster(name string, memory int64) *cluster {
	c := f.clusters[name]
	if c == nil {
		c = &cluster{options: []imdgo.Option{silent, imdgo.WithMemoryBytes(memory), imdgo.WithTimeout(patience)}}
		f.clusters[name] = c
		c.err = try(func() { c.start(f.instances) })
	}
	check(c.err)
	return c
}

func (c *cluster) start(instances int) {
	if instances == 1 {
		c.caches = append(c.caches, must(imdgo.New(c.options...)))
	} else {
		addrs := must(subprocess.FreeAddrs(instances))
		c.options = append(c.options, imdgo.WithMembers(addrs...), imdgo.WithSecret(rand.Text()+rand.Text()))
		for _, addr := range addrs {
			c.caches = append(c.caches, must(imdgo.New(append(c.options, imdgo.WithBindAddr(addr))...)))
		}
	}
	limited, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for _, cache := range c.caches {
		check(cache.WaitReady(limited))
	}
}

// caller returns a follower, or the only instance.
func (c *cluster) caller() *imdgo.Cache {
	i := slices.IndexFunc(c.caches, func(cache *imdgo.Cache) bool { return cache.Stats().Role == monitor.RoleFollower })
	return c.caches[max(i, 0)]
}

// cache returns the instance on which most rows make their calls. The row fails if that instance drops a loaded value,
// because such a miss is cheaper than a real one.
func (f *fixture) cache() *imdgo.Cache {
	if f.caller != nil {
		return f.caller
	}
	f.caller = f.cluster("", budget).caller()
	dropped := func() uint64 {
		stats := f.caller.Stats()
		return stats.LoadStoreErrors + stats.DiscardedLoads
	}
	before := dropped()
	f.atEnd(func() {
		n := dropped() - before
		expect(n == 0, fmt.Errorf("%d loaded values were not stored", n))
	})
	return f.caller
}

// newMapName returns the name of a map that is dropped after the row.
func (f *fixture) newMapName() string {
	f.maps++
	name := fmt.Sprint("map", f.maps)
	f.mapName = name
	cluster := f.cache().Cluster()
	f.atEnd(func() { check(cluster.Drop(ctx, name)) })
	return name
}

// describeMap returns what an instance knows of a map, or the zero value.
func describeMap(c *imdgo.Cache, name string) monitor.Map {
	for _, m := range c.Cluster().Maps() {
		if m.Name == name {
			return m
		}
	}
	return monitor.Map{}
}

func (s *session) closeClusters() (err error) {
	for _, c := range s.clusters {
		for _, cache := range c.caches {
			err = errors.Join(err, cache.Close())
		}
	}
	clear(s.clusters)
	return err
}
