// Package frameworks runs imdgo behind web frameworks that reuse the memory of a request: both Gin and Fiber their
// contexts, and Fiber its strings. It also runs the session store with scs itself.
package frameworks

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gin-gonic/gin"
	"github.com/gofiber/fiber/v3"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

const (
	users    = 100
	clients  = 8
	requests = 600 // per client

	// A slow load outlasts its request.
	requestTimeout = 10 * time.Millisecond
	slowLoad       = 3 * requestTimeout
)

func userName(i int) string { return fmt.Sprintf("user-%03d", i) }

// A service is one instance of the application.
type service struct {
	maps map[string]*imdgo.Map[string, string] // "loaded" and "refreshed"
}

func newService(t *testing.T, cache *imdgo.Cache) *service {
	loaded, err := imdgo.OpenMap[string, string](cache, "loaded", imdgo.TTL(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	refreshed, err := imdgo.OpenMap[string, string](cache, "refreshed", imdgo.TTL(time.Hour),
		imdgo.RefreshAfter(20*time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	return &service{map[string]*imdgo.Map[string, string]{"loaded": loaded, "refreshed": refreshed}}
}

// load returns the data of a user. Like a database layer with row-level security, it prefers the user in ctx.
func load(ctx context.Context, user string) (string, error) {
	if rand.N(5) == 0 {
		time.Sleep(slowLoad)
	}
	if scoped, ok := ctx.Value("user").(string); ok {
		user = scoped
	}
	return "data of " + user, nil
}

// serve handles a request for a user's entry in the named map.
func (s *service) serve(ctx context.Context, method, name, user string) (status int, body string) {
	var err error
	if method == http.MethodDelete {
		status, err = http.StatusNoContent, s.maps[name].Invalidate(ctx, user)
	} else {
		status = http.StatusOK
		body, err = s.maps[name].GetOrLoad(ctx, user, load)
	}
	switch {
	case errors.Is(err, imdgo.ErrTimeout):
		return http.StatusGatewayTimeout, ""
	case err != nil:
		return http.StatusInternalServerError, err.Error()
	}
	return status, body
}

func startGin(t *testing.T, s *service) (url string) {
	gin.SetMode(gin.ReleaseMode)
	router := gin.New()
	router.ContextWithFallback = true
	router.Any("/:map/:user", func(c *gin.Context) {
		ctx, cancel := context.WithTimeout(c.Request.Context(), requestTimeout)
		defer cancel()
		c.Request = c.Request.WithContext(ctx)
		c.Set("user", c.Param("user"))
		c.String(s.serve(c, c.Request.Method, c.Param("map"), c.Param("user")))
	})
	server := httptest.NewServer(router)
	t.Cleanup(server.Close)
	return server.URL
}

func startFiber(t *testing.T, s *service) (url string) {
	app := fiber.New()
	app.All("/:map/:user", func(c fiber.Ctx) error {
		c.Locals("user", strings.Clone(c.Params("user")))
		ctx, cancel := context.WithTimeout(c, requestTimeout)
		defer cancel()
		status, body := s.serve(ctx, c.Method(), c.Params("map"), c.Params("user"))
		return c.Status(status).SendString(body)
	})
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error)
	go func() { served <- app.Listener(listener, fiber.ListenConfig{DisableStartupMessage: true}) }()
	t.Cleanup(func() {
		if err := errors.Join(app.ShutdownWithTimeout(time.Minute), <-served); err != nil {
			t.Error(err)
		}
	})
	return "http://" + listener.Addr().String()
}

// sendRandom sends a random request, and describes its outcome. It abandons every twentieth request.
func sendRandom(client *http.Client, urls []string) (outcome string) {
	user := userName(rand.N(users))
	name := []string{"loaded", "refreshed"}[rand.N(2)]
	method := http.MethodGet
	if rand.N(5) == 0 {
		method = http.MethodDelete
	}
	timeout := time.Minute
	if rand.N(20) == 0 {
		timeout = rand.N(time.Millisecond)
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	status, body, err := send(ctx, client, method, urls[rand.N(len(urls))]+"/"+name+"/"+user)
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return "abandoned"
	case err != nil:
		return err.Error()
	case status == http.StatusOK && body != "data of "+user:
		return "data of another user in map " + name
	}
	return http.StatusText(status)
}

func send(ctx context.Context, client *http.Client, method, url string) (status int, body string, err error) {
	req, err := http.NewRequestWithContext(ctx, method, url, nil)
	if err != nil {
		return 0, "", err
	}
	resp, err := client.Do(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(data), err
}

func TestNoResponseHasTheDataOfAnotherKey(t *testing.T) {
	for name, start := range map[string]func(*testing.T, *service) string{"Gin": startGin, "Fiber": startFiber} {
		t.Run(name, func(t *testing.T) {
			var urls []string
			for _, n := range imdgotest.NewCluster(t, 3, imdgotest.WithLoopback()).Nodes() {
				urls = append(urls, start(t, newService(t, n.Cache)))
			}
			client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: clients}}
			defer client.CloseIdleConnections()
			outcomes := make(chan string)
			for range clients {
				go func() {
					for range requests {
						outcomes <- sendRandom(client, urls)
					}
				}()
			}
			counts := make(map[string]int)
			for range clients * requests {
				counts[<-outcomes]++
			}
			t.Log(counts)
			want := []string{"Gateway Timeout", "No Content", "OK", "abandoned"}
			if got := slices.Sorted(maps.Keys(counts)); !slices.Equal(got, want) {
				t.Errorf("got the outcomes %q, want %q", got, want)
			}
		})
	}
}
