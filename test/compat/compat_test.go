// Package compat tests that imdgo builds and runs alongside libraries that share its
// dependencies. Go selects one version of each module for the whole program, and not every
// version of these modules works with every other.
//
// The program is built with two sets of requirements, because its libraries do not build
// together in their latest versions. go.mod is for libraries that import
// github.com/hashicorp/go-metrics/compat. newest.mod is for libraries that need go-metrics
// v0.7.0, which has removed that package.
package compat

import (
	"io"
	"path/filepath"
	"testing"
	"testing/synctest"

	_ "github.com/KimMachineGun/automemlimit"
	consul "github.com/hashicorp/consul/api"
	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"github.com/hashicorp/serf/serf"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// The libraries start and stop in one process with an imdgo node that has a data directory.
func TestLibrariesRunAlongsideImdgo(t *testing.T) {
	cache, err := imdgo.New(imdgo.WithDataDir(t.TempDir()))
	if err != nil {
		t.Fatal(err)
	}
	defer check(t, cache.Close)

	members, err := memberlist.Create(local("member"))
	if err != nil {
		t.Fatal(err)
	}
	defer check(t, members.Shutdown)

	config := serf.DefaultConfig()
	config.NodeName, config.MemberlistConfig, config.LogOutput = "agent", local("agent"), io.Discard
	agent, err := serf.Create(config)
	if err != nil {
		t.Fatal(err)
	}
	defer check(t, agent.Shutdown)

	if _, err := consul.NewClient(consul.DefaultConfig()); err != nil {
		t.Fatal(err)
	}

	store, err := raftboltdb.NewBoltStore(filepath.Join(t.TempDir(), "raft.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer check(t, store.Close)
	if err := store.StoreLog(&raft.Log{Index: 1, Data: []byte("entry")}); err != nil {
		t.Fatal(err)
	}

	if err := cache.Set("members", members.NumMembers()+agent.NumNodes()); err != nil {
		t.Fatal(err)
	}
	if n, _ := cache.Get("members"); n != 2 {
		t.Errorf("the cache returned %v", n)
	}
}

// local returns a memberlist configuration with a free loopback port.
func local(name string) *memberlist.Config {
	c := memberlist.DefaultLocalConfig()
	c.Name, c.BindAddr, c.BindPort, c.AdvertisePort, c.LogOutput = name, "127.0.0.1", 0, 0, io.Discard
	return c
}

func check(t *testing.T, stop func() error) {
	if err := stop(); err != nil {
		t.Error(err)
	}
}

// A cluster elects a new leader, and the old one restarts from its data directory.
func TestFailoverAndRestart(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := imdgotest.NewCluster(t, 3, imdgotest.WithDataDirs(dir))
		first := c.Leader()
		if err := first.Cache.Set("key", "value"); err != nil {
			t.Fatal(err)
		}
		c.Kill(first.Name)
		if got, _ := c.Leader().Cache.Get("key"); got != "value" {
			t.Errorf("the new leader returned %v", got)
		}
		c.Start(first.Name)
		c.WaitReady()
	})
}
