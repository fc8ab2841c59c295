package demo

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// queryTime is how long the database takes to return the price.
	queryTime = 100 * time.Millisecond
	// maxPriceLength limits the body of a request or a response.
	maxPriceLength = 16
)

// database is an HTTP handler that stores one price. GET queries it, and PUT changes it.
type database struct {
	mu      sync.Mutex // guards the fields below
	price   string
	queries int
}

// ServeHTTP implements http.Handler.
func (db *database) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPut {
		price := db.query()
		wait.Sleep(r.Context(), queryTime)
		_, _ = io.WriteString(w, price) // the client reports a broken connection
		return
	}
	price, err := io.ReadAll(io.LimitReader(r.Body, maxPriceLength))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	db.mu.Lock()
	defer db.mu.Unlock()
	db.price = string(price)
}

func (db *database) query() string {
	db.mu.Lock()
	defer db.mu.Unlock()
	db.queries++
	return db.price
}

// takeQueries returns the number of queries since the last call.
func (db *database) takeQueries() int {
	db.mu.Lock()
	defer db.mu.Unlock()
	n := db.queries
	db.queries = 0
	return n
}

// callDatabase sends a request to a [database], and returns the body of the response.
func callDatabase(ctx context.Context, method, url, body string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("the database responded with %s", resp.Status)
	}
	price, err := io.ReadAll(io.LimitReader(resp.Body, maxPriceLength))
	return string(price), err
}
