// Package frameworks runs imdgo behind web frameworks that reuse the memory of a request: Gin and Fiber their contexts,
// Fiber its strings, and chi its URL parameters. It also runs the session store with scs itself.
package frameworks

import (
	"cmp"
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
	"github.com/go-chi/chi/v5"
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

// load returns the data of a user. Like a database layer with row-level security, it prefers the user of the request,
// which it finds in ctx, or else by calling captured.
func load(ctx context.Context, user string, captured func() string) (string, error) {
	if rand.N(5) == 0 {
		time.Sleep(slowLoad)
	}
	if rand.N(2) == 0 && ctx.Err() != nil { // the others ignore their deadline
		return "", ctx.Err()
	}
	scoped, _ := ctx.Value("user").(string)
	return "data of " + cmp.Or(scoped, chi.URLParamFromCtx(ctx, "user"), captured(), user), nil
}

// serve handles a request for a user's entry in the named map. If captured is not nil, it reads the request.
func (s *service) serve(ctx context.Context, method, name, user string, captured func() string) (int, string) {
	if captured == nil || name == "refreshed" { // RefreshAfter forbids it
		captured = func() string { return "" }
	}
	var status int
	var body string
	var err error
	if method == http.MethodDelete {
		status, err = http.StatusNoContent, s.maps[name].Invalidate(ctx, user)
	} else {
		status = http.StatusOK
		body, err = s.maps[name].GetOrLoad(ctx, user, func(ctx context.Context, user string) (string, error) {
			return load(ctx, user, captured)
		})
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
		c.String(s.serve(c, c.Request.Method, c.Param("map"), c.Param("user"), nil))
	})
	return startServer(t, router)
}

// startCapturingGin passes the request's own context, but the load function captures Gin's.
func startCapturingGin(t *testing.T, s *service) (url string) {
	gin.SetMode(gin.ReleaseMode)
	router := gin.New()
	router.Any("/:map/:user", func(c *gin.Context) {
		ctx, cancel := context.WithTimeout(c.Request.Context(), requestTimeout)
		defer cancel()
		captured := func() string { return c.Param("user") }
		c.String(s.serve(ctx, c.Request.Method, c.Param("map"), c.Param("user"), captured))
	})
	return startServer(t, router)
}

func startChi(t *testing.T, s *service) (url string) {
	router := chi.NewRouter()
	router.HandleFunc("/{map}/{user}", func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
		defer cancel()
		status, body := s.serve(ctx, r.Method, chi.URLParam(r, "map"), chi.URLParam(r, "user"), nil)
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body) // the client may have left
	})
	return startServer(t, router)
}

func startServer(t *testing.T, handler http.Handler) (url string) {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return server.URL
}

func startFiber(t *testing.T, s *service) (url string) {
	app := fiber.New()
	app.All("/:map/:user", func(c fiber.Ctx) error {
		c.Locals("user", strings.Clone(c.Params("user")))
		ctx, cancel := context.WithTimeout(c, requestTimeout)
		defer cancel()
		status, body := s.serve(ctx, c.Method(), c.Params("map"), c.Params("user"), nil)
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
	for name, start := range map[string]func(*testing.T, *service) string{
		"chi": startChi, "Gin": startGin, "Gin, captured": startCapturingGin, "Fiber": startFiber,
	} {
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
