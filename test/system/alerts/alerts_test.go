// Package alerts checks the alerts and the dashboard in contrib/monitoring against the metrics of a
// cache.
package alerts

import (
	"context"
	"encoding/json"
	"os"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/promql/parser"
	"go.yaml.in/yaml/v3"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/monitor"
)

const (
	root       = "../../.."
	monitoring = root + "/contrib/monitoring"
)

// metrics returns the names of all metrics, including the series of histograms.
func metrics(t *testing.T) map[string]bool {
	t.Helper()
	cache, err := imdgo.New(imdgo.WithDataDir(t.TempDir()))
	if err != nil {
		t.Fatal(err)
	}
	defer cache.Close()
	m, err := imdgo.OpenPartitionedMap[string, int](cache, "m")
	if err == nil {
		err = m.Set(t.Context(), "written", 1)
	}
	if err == nil {
		_, err = m.GetOrLoad(t.Context(), "k", func(context.Context, string) (int, error) { return 1, nil })
	}
	if err != nil {
		t.Fatal(err)
	}
	known := map[string]bool{"imdgo_tls_certificate_expiry_timestamp_seconds": true} // only with TLS
	for _, m := range cache.Cluster().Metrics() {
		known[m.Name] = true
		if m.Type == monitor.Histogram {
			known[m.Name+"_bucket"], known[m.Name+"_count"], known[m.Name+"_sum"] = true, true, true
		}
	}
	return known
}

// check checks that an expression is valid, and that all of its metrics exist.
func check(t *testing.T, known map[string]bool, where, expression string) {
	t.Helper()
	expression = strings.NewReplacer("$__rate_interval", "5m", "$job", "shop").Replace(expression)
	e, err := parser.NewParser(parser.Options{}).ParseExpr(expression)
	if err != nil {
		t.Errorf("%s: %s: %v", where, expression, err)
		return
	}
	parser.Inspect(e, func(n parser.Node, _ []parser.Node) error {
		if s, ok := n.(*parser.VectorSelector); ok && !known[s.Name] {
			t.Errorf("%s: unknown metric %s", where, s.Name)
		}
		return nil
	})
}

func read(t *testing.T, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestAlertsNameMetricsThatExist(t *testing.T) {
	var file struct {
		Groups []struct {
			Rules []struct {
				Alert, Expr string
				Annotations map[string]string
			}
		}
	}
	if err := yaml.Unmarshal(read(t, monitoring+"/prometheus/alerts.yml"), &file); err != nil {
		t.Fatal(err)
	}
	known, guide := metrics(t), string(read(t, root+"/docs/monitoring.md"))
	rules := file.Groups[0].Rules
	if len(rules) < 8 {
		t.Errorf("got %d alerts, want at least 8", len(rules))
	}
	for _, r := range rules {
		check(t, known, r.Alert, r.Expr)
		_, anchor, _ := strings.Cut(r.Annotations["runbook_url"], "monitoring.md#")
		anchor = strings.ReplaceAll(anchor, "{{ $labels.name }}", "split_brain")
		heading := strings.ReplaceAll(strings.ToLower(guide), " ", "-")
		if anchor == "" || !strings.Contains(heading, "#-"+anchor+"\n") {
			t.Errorf("%s: docs/monitoring.md has no section %q", r.Alert, anchor)
		}
	}
}

func TestDashboardNamesMetricsThatExist(t *testing.T) {
	var dashboard struct {
		Panels []struct {
			Title, Description string
			Targets            []struct{ Expr string }
		}
	}
	if err := json.Unmarshal(read(t, monitoring+"/grafana/dashboard.json"), &dashboard); err != nil {
		t.Fatal(err)
	}
	known := metrics(t)
	for _, p := range dashboard.Panels {
		if p.Description == "" || len(p.Targets) == 0 {
			t.Errorf("panel %q has no description, or shows nothing", p.Title)
		}
		for _, target := range p.Targets {
			check(t, known, p.Title, target.Expr)
		}
	}
}
