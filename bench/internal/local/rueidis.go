package local

import (
	"context"
	"errors"

	"github.com/redis/rueidis"

	"github.com/inelpandzic/imdgo/bench/internal/load"
	"github.com/inelpandzic/imdgo/bench/internal/system"
)

// rueidisCache reads from the client-side cache of a Redis client. The client stores bytes, and Read does
// not decode them, which favors this cache.
type rueidisCache struct {
	server system.Node
	client rueidis.Client
}

func newRueidis(int) (Cache[Session], error) {
	server, addr, err := system.StartRedisServer(context.Background())
	if err != nil {
		return nil, err
	}
	client, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{addr}, ForceSingleClient: true})
	if err != nil {
		return nil, errors.Join(err, server.Close())
	}
	return &rueidisCache{server, client}, nil
}

func (c *rueidisCache) Set(key string, _ Session) error {
	return c.server.Set(context.Background(), 0, key, load.Value, TTL)
}

func (c *rueidisCache) Flush() {}

func (c *rueidisCache) Read(keys []string, _ func(Session) bool) (found int) {
	for _, key := range keys {
		get := c.client.B().Get().Key(key).Cache()
		text, err := c.client.DoCache(context.Background(), get, TTL).ToString()
		if err == nil && useString(text) {
			found++
		}
	}
	return found
}

func (c *rueidisCache) Close() error {
	c.client.Close()
	return c.server.Close()
}
