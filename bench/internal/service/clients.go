package service

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/bench/internal/load"
)

const (
	// writeEvery makes every tenth request a write.
	writeEvery = 10
	// requestTimeout is the time after which a request fails.
	requestTimeout = 5 * time.Second
	// maxConns limits the connections to an instance. Additional requests queue, which counts toward their
	// latency. Without a limit, the connections opened during one pause would stall the machine.
	maxConns = 128
)

// Clients send requests at a fixed rate, regardless of pending ones. Like a load balancer, they spread the
// requests over the instances. They never retry.
type Clients struct {
	mu        sync.Mutex // guards the fields below
	instances []*instance
	result    Result
}

type instance struct {
	addr     string
	client   http.Client
	inFlight sync.WaitGroup // requests in flight
}

// Result summarizes the requests of one [Clients.Run].
type Result struct {
	Latencies []time.Duration // latency of each request, including failed ones
	Failed    int
	FirstErr  error
}

// Add adds an instance. It must be called before Run.
func (c *Clients) Add(addr string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.instances = append(c.instances, &instance{addr: addr,
		client: http.Client{Timeout: requestTimeout,
			Transport: &http.Transport{MaxConnsPerHost: maxConns, MaxIdleConnsPerHost: maxConns}}})
}

// Run sends rate requests per second until ctx is done, and waits for the responses.
func (c *Clients) Run(ctx context.Context, rate int, keys uint64) Result {
	ticker := time.NewTicker(time.Millisecond)
	defer ticker.Stop()
	for start, sent := time.Now(), 0; ctx.Err() == nil; <-ticker.C {
		for due := int(time.Since(start).Seconds() * float64(rate)); sent < due; sent++ {
			c.send(sent%writeEvery == 0, load.Key(rand.Uint64N(keys)))
		}
	}
	for _, in := range c.instances {
		in.inFlight.Wait()
		in.client.CloseIdleConnections()
	}
	return c.result
}

func (c *Clients) send(write bool, key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	in := c.instances[rand.IntN(len(c.instances))]
	start := time.Now()
	in.inFlight.Go(func() {
		err := in.request(write, key)
		latency := time.Since(start)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.result.Latencies = append(c.result.Latencies, latency)
		if err != nil {
			c.result.Failed++
			if c.result.FirstErr == nil {
				c.result.FirstErr = err
			}
		}
	})
}

func (in *instance) request(write bool, key string) error {
	method := http.MethodGet
	if write {
		method = http.MethodPut
	}
	r, err := http.NewRequest(method, "http://"+in.addr+"/?key="+key, nil)
	if err != nil {
		return err
	}
	resp, err := in.client.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(resp.Body) // best effort; the body only adds detail to the error
		return fmt.Errorf("%s: %s: %s", method, resp.Status, text)
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return err
}
