package system

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/maypok86/otter/v2"
)

var otterSystem = System{
	Name: "otter", Title: "otter", Ports: 1, Open: openOtter, Module: "github.com/maypok86/otter/v2",
	SkipReason:  neverSkip,
	Local:       true,
	Description: "the local cache of an HTTP service, with a maximum size, and expiry an hour after writing",
}

type otterNode struct {
	inProcess
	cache *otter.Cache[string, []byte]
}

func openOtter(NodeConfig) (Node, error) {
	const maxEntries = 100_000_000 // so that it evicts nothing
	cache, err := otter.New(&otter.Options[string, []byte]{MaximumSize: maxEntries,
		ExpiryCalculator: otter.ExpiryWriting[string, []byte](time.Hour)})
	return &otterNode{cache: cache}, err
}

func (n *otterNode) Ready(context.Context) error { return nil }

func (n *otterNode) IsLeader(context.Context) (bool, error) { return true, nil }

func (n *otterNode) Set(ctx context.Context, caller int, key string, value []byte, ttl time.Duration) error {
	return n.SetMany(ctx, caller, []string{key}, value, ttl)
}

func (n *otterNode) SetMany(_ context.Context, _ int, keys []string, value []byte, _ time.Duration) error {
	for _, key := range keys {
		n.cache.Set(strings.Clone(key), slices.Clone(value)) // the key may alias a larger HTTP request buffer
	}
	return nil
}

func (n *otterNode) Get(_ context.Context, _ int, key string) ([]byte, error) {
	value, _ := n.cache.GetIfPresent(key)
	return value, nil
}

func (n *otterNode) Close() error {
	n.cache.StopAllGoroutines()
	return nil
}
