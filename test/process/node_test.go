package process

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/monitor"
)

// nodeEnv is set in the environment of a child process, which runs a Node.
const nodeEnv = "IMDGO_TEST_NODE"

// Settings are the options of a node.
type Settings struct {
	Bind         string
	Advertise    string // defaults to Bind
	Members      []string
	MinInstances int
	MaxVoters    int
	DeadTimeout  time.Duration
	DataDir      string
	TLS          string // directory with ca.pem, node.pem and node.key; empty disables TLS
}

// Node is a cache in a child process. Its parent calls the exported methods with package net/rpc.
type Node struct {
	cache    *imdgo.Cache
	counters *imdgo.PartitionedMap[string, int]
	shop     *shop
}

// Entry is an entry of the default map. A TTL of 0 means no expiry.
type Entry struct {
	Key, Value string
	TTL        time.Duration
}

// Stats is a subset of [imdgo.Stats].
type Stats struct {
	ID, Leader, Role, Missing string
	Entries                   int
}

// Start starts the cache.
func (n *Node) Start(s Settings, _ *int) (err error) {
	opts := []imdgo.Option{imdgo.WithBindAddr(s.Bind), imdgo.WithAdvertiseAddr(s.Advertise),
		imdgo.WithMembers(s.Members...), imdgo.WithDataDir(s.DataDir), imdgo.WithMemoryBytes(32 << 20)}
	if s.MinInstances > 0 {
		opts = append(opts, imdgo.WithMinInstances(s.MinInstances))
	}
	if s.MaxVoters > 0 {
		opts = append(opts, imdgo.WithMaxVoters(s.MaxVoters))
	}
	if s.DeadTimeout > 0 {
		opts = append(opts, imdgo.WithDeadMemberTimeout(s.DeadTimeout))
	}
	if s.TLS != "" {
		config, err := readTLS(s.TLS)
		if err != nil {
			return err
		}
		opts = append(opts, imdgo.WithTLS(config))
	}
	n.cache, err = imdgo.New(opts...)
	if err != nil {
		return err
	}
	n.counters, err = imdgo.OpenPartitionedMap[string, int](n.cache, "counters")
	return err
}

// StartWithConfig starts the cache as a program for the original API does.
func (n *Node) StartWithConfig(members []string, _ *int) (err error) {
	n.cache, err = imdgo.New(&imdgo.Config{Members: members})
	return err
}

// DeleteAsClient removes the key "k" from the default map of the cluster at member.
func (n *Node) DeleteAsClient(member string, _ *int) error {
	client, err := imdgo.New(imdgo.WithMembers(member), imdgo.WithClientMode())
	if err != nil {
		return err
	}
	return errors.Join(client.Delete("k"), client.Close())
}

func readTLS(dir string) (*tls.Config, error) {
	ca, err := os.ReadFile(filepath.Join(dir, "ca.pem"))
	if err != nil {
		return nil, err
	}
	c := &tls.Config{RootCAs: x509.NewCertPool()}
	c.RootCAs.AppendCertsFromPEM(ca)
	certificate, err := tls.LoadX509KeyPair(filepath.Join(dir, "node.pem"), filepath.Join(dir, "node.key"))
	c.Certificates = []tls.Certificate{certificate}
	return c, err
}

// WaitReady waits until the node is ready.
func (n *Node) WaitReady(timeout time.Duration, _ *int) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return n.cache.WaitReady(ctx)
}

// Set stores an entry.
func (n *Node) Set(e Entry, _ *int) error { return n.cache.Set(e.Key, e.Value, imdgo.TTL(e.TTL)) }

// Get performs a local read. The result is empty if the key is absent.
func (n *Node) Get(key string, value *string) error {
	v, found := n.cache.Get(key)
	if text, isText := v.(string); isText {
		*value = text
	} else if found {
		return errors.New("the entry has another type")
	}
	return nil
}

// Increment adds 1 to a counter in a partitioned map.
func (n *Node) Increment(key string, now *int) error {
	for {
		e, err := n.counters.GetEntry(context.Background(), key)
		if err != nil && !errors.Is(err, imdgo.ErrNotFound) {
			return err
		}
		*now = e.Value + 1
		if _, stored, err := n.counters.SetIfVersion(context.Background(), key, e.Version, *now); stored || err != nil {
			return err
		}
	}
}

// Counter returns the latest value of a counter.
func (n *Node) Counter(key string, now *int) error {
	e, err := n.counters.GetEntry(context.Background(), key, imdgo.Linearizable)
	*now = e.Value
	return err
}

// Close shuts the node down gracefully.
func (n *Node) Close(int, *int) error { return n.cache.Close() }

// Leave permanently removes the node from the cluster.
func (n *Node) Leave(int, *int) error { return n.cache.Leave(context.Background()) }

// Recover forces the cluster to continue without the missing voters.
func (n *Node) Recover(int, *int) error { return n.cache.Cluster().Recover(context.Background()) }

// Members returns the cluster's members.
func (n *Node) Members(_ int, members *[]monitor.Member) error {
	*members = n.cache.Cluster().Members()
	return nil
}

// Stats returns the node's statistics.
func (n *Node) Stats(_ int, f *Stats) error {
	s := n.cache.Stats()
	*f = Stats{ID: s.NodeID, Leader: s.Leader, Role: s.Role.String(), Entries: s.Entries}
	for _, p := range n.cache.Cluster().Problems() {
		if p.Name == "quorum_lost" {
			f.Missing = p.Text
		}
	}
	return nil
}
