package process

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net/rpc"
	"os"
	"path/filepath"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/monitor"
)

// nodeVariable is set in the environment of a child process, which runs a Node.
const nodeVariable = "IMDGO_TEST_NODE"

// Settings are the options of a node.
type Settings struct {
	Bind        string
	Advertise   string // empty: Bind
	Members     []string
	Expect      int
	MaxVoters   int
	DeadTimeout time.Duration
	DataDir     string
	TLS         string // a directory with ca.pem, node.pem and node.key; empty: no TLS
}

// Node is a cache in a child process. Its parent calls the exported methods with package net/rpc.
type Node struct {
	cache    *imdgo.Cache
	counters *imdgo.PartitionedMap[string, int]
	shop     *shop
}

// Entry is an entry of the default map. TTL 0 means no deadline.
type Entry struct {
	Key, Value string
	TTL        time.Duration
}

// Figures are a part of [imdgo.Stats].
type Figures struct {
	ID, Leader, Role, Missing string
	Entries                   int
}

// runNode serves the parent until standard input ends.
func runNode() error {
	server := rpc.NewServer()
	if err := server.Register(new(Node)); err != nil {
		return err
	}
	server.ServeConn(stdio{os.Stdout})
	return nil
}

// stdio is the connection to the parent.
type stdio struct{ io.WriteCloser }

// Read ends the process when standard input ends, because the parent has ended then.
func (stdio) Read(p []byte) (int, error) {
	n, err := os.Stdin.Read(p)
	if err != nil {
		os.Exit(0)
	}
	return n, nil
}

// Start starts the cache.
func (n *Node) Start(s Settings, _ *int) (err error) {
	opts := []imdgo.Option{imdgo.WithBindAddr(s.Bind), imdgo.WithAdvertiseAddr(s.Advertise),
		imdgo.WithMembers(s.Members...), imdgo.WithDataDir(s.DataDir), imdgo.WithMemoryBytes(32 << 20)}
	if s.Expect > 0 {
		opts = append(opts, imdgo.WithBootstrapQuorum(s.Expect))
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
	if n.cache, err = imdgo.New(opts...); err != nil {
		return err
	}
	n.counters, err = imdgo.OpenPartitionedMap[string, int](n.cache, "counters")
	return err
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

// Ready waits until the node has its lasting role.
func (n *Node) Ready(limit time.Duration, _ *int) error {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	return n.cache.WaitReady(ctx)
}

// Set stores an entry.
func (n *Node) Set(e Entry, _ *int) error { return n.cache.Set(e.Key, e.Value, imdgo.TTL(e.TTL)) }

// Get reads an entry from the node's own memory. The result is empty if there is none.
func (n *Node) Get(key string, value *string) error {
	v, found := n.cache.Get(key)
	if text, isText := v.(string); isText {
		*value = text
	} else if found {
		return errors.New("the entry has another type")
	}
	return nil
}

// Count adds 1 to a counter in a partitioned map.
func (n *Node) Count(key string, now *int) error {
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

// Total returns the latest value of a counter.
func (n *Node) Total(key string, now *int) error {
	e, err := n.counters.GetEntry(context.Background(), key, imdgo.Linearizable)
	*now = e.Value
	return err
}

// Close stops the node as a program does that ends.
func (n *Node) Close(int, *int) error { return n.cache.Close() }

// Leave takes the node out of the cluster for good.
func (n *Node) Leave(int, *int) error { return n.cache.Leave(context.Background()) }

// Recover goes on without the missing voters.
func (n *Node) Recover(int, *int) error { return n.cache.Cluster().Recover(context.Background()) }

// Cluster returns the members.
func (n *Node) Cluster(_ int, members *[]monitor.Member) error {
	*members = n.cache.Cluster().Members()
	return nil
}

// Figures returns the node's role, among others.
func (n *Node) Figures(_ int, f *Figures) error {
	s := n.cache.Stats()
	*f = Figures{ID: s.NodeID, Leader: s.Leader, Role: s.Role.String(), Entries: s.Entries}
	for _, p := range n.cache.Cluster().Problems() {
		if p.Name == "quorum_lost" {
			f.Missing = p.Text
		}
	}
	return nil
}
