package prometheus_test

import (
	"bytes"
	"fmt"
	"log"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/admin"
	imdgoprom "github.com/inelpandzic/imdgo/contrib/prometheus"
)

func ExampleNewCollector() {
	cache, err := imdgo.New()
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()
	_ = cache.Set("key", "value")
	registry := prometheus.NewRegistry()
	registry.MustRegister(imdgoprom.NewCollector(cache))
	families, err := registry.Gather()
	fmt.Println(len(families) >= 40, err)
	// Output: true <nil>
}

// newActiveCache returns a cache that has samples for all metrics.
func newActiveCache(t *testing.T) *imdgo.Cache {
	t.Helper()
	cache, err := imdgo.New(imdgo.WithDataDir(t.TempDir()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cache.Close() })
	m, err := imdgo.OpenMap[string, string](cache, "with \"quotes\"\nand \\")
	if err == nil {
		err = m.Set(t.Context(), "k", "v")
	}
	if err != nil {
		t.Fatal(err)
	}
	m.Get("k")
	return cache
}

// The text that package admin serves must parse, and must pass the checks of `promtool check
// metrics`.
func TestTextOfAdminIsValid(t *testing.T) {
	cache := newActiveCache(t)
	w := httptest.NewRecorder()
	admin.Handler(cache, admin.WithoutAuth()).ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))
	text := w.Body.Bytes()
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(bytes.NewReader(text))
	if err != nil || len(families) < 40 {
		t.Fatalf("%d metrics, %v:\n%s", len(families), err, text)
	}
	problems, err := promlint.New(bytes.NewReader(text)).Lint()
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range problems {
		t.Errorf("%s: %s", p.Metric, p.Text)
	}
	if !strings.Contains(string(text), `map="with \"quotes\"\nand \\"`) {
		t.Error("the name of a map is not escaped")
	}

	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(imdgoprom.NewCollector(cache))
	gathered, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var collected, served []string
	for _, f := range gathered {
		collected = append(collected, f.GetName()+" "+f.GetType().String())
	}
	for name, f := range families {
		if name != "imdgo_http_requests_total" {
			served = append(served, name+" "+f.GetType().String())
		}
	}
	slices.Sort(served)
	if !slices.Equal(collected, served) {
		t.Errorf("the collector has %q, and package admin %q", collected, served)
	}
}
