package readthrough

import (
	"context"
	"crypto/rand"
	"errors"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
)

const (
	channel = "rows"
	// publishTimeout is how long a request waits for Redis, and retryDelay the pause after a failure.
	publishTimeout = time.Second
	retryDelay     = 100 * time.Millisecond
)

// A pubSubCache is an otter per instance, which broadcasts its invalidations through Redis. It takes the precautions
// that the pattern allows:
//   - An invalidation discards a running load of its row, which otter does by itself.
//   - An instance ignores its own messages, which would remove a row that it has already loaded again.
//   - A message that cannot be published is retried, and does not fail its request.
//   - An instance that is disconnected misses messages. So it bypasses its cache, and empties it once it is back.
//
// Its goroutines run until the process exits.
type pubSubCache struct {
	otterCache
	redis        *redis.Client
	sender       string // identifies this instance in its messages
	isSubscribed atomic.Bool
}

func openPubSub(args ServeArgs) (cache, error) {
	local, err := newOtter(args.TTL)
	if err != nil {
		return nil, err
	}
	logging.Disable() // the client would log each attempt to reconnect
	client := redis.NewClient(&redis.Options{Addr: args.RedisAddr, Protocol: 2, DisableIdentity: true})
	ctx, cancel := context.WithTimeout(context.Background(), readyTimeout)
	defer cancel()
	if err := client.Ping(ctx).Err(); err != nil { // or the first update would have to connect
		return nil, errors.Join(err, client.Close())
	}
	subscription := client.Subscribe(ctx, channel)
	if _, err := subscription.Receive(ctx); err != nil {
		return nil, errors.Join(err, client.Close())
	}
	c := &pubSubCache{otterCache: local, redis: client, sender: rand.Text()}
	c.isSubscribed.Store(true)
	go c.receive(subscription)
	return c, nil
}

// receive applies the invalidations of the other instances.
func (c *pubSubCache) receive(subscription *redis.PubSub) {
	for {
		event, err := subscription.Receive(context.Background()) // reconnects after an error
		if err != nil {
			c.isSubscribed.Store(false)
			time.Sleep(retryDelay)
			continue
		}
		switch event := event.(type) {
		case *redis.Subscription:
			c.rows.InvalidateAll()
			c.isSubscribed.Store(true)
		case *redis.Message:
			sender, text, _ := strings.Cut(event.Payload, " ")
			id, err := strconv.Atoi(text)
			if err == nil && sender != c.sender {
				c.rows.Invalidate(id)
			}
		}
	}
}

func (c *pubSubCache) getOrLoad(ctx context.Context, id int, load loader) (row, error) {
	if !c.isSubscribed.Load() {
		return load(ctx, id)
	}
	return c.otterCache.getOrLoad(ctx, id, load)
}

func (c *pubSubCache) invalidate(_ context.Context, id int) error {
	c.rows.Invalidate(id)
	if err := c.publish(id); err != nil {
		go func() {
			for c.publish(id) != nil {
				time.Sleep(retryDelay)
			}
		}()
	}
	return nil
}

func (c *pubSubCache) publish(id int) error {
	ctx, cancel := context.WithTimeout(context.Background(), publishTimeout)
	defer cancel()
	return c.redis.Publish(ctx, channel, c.sender+" "+strconv.Itoa(id)).Err()
}
