// Package alerts checks the alerts and the dashboard in contrib/monitoring against the metrics of a
// cache, and runs the tests of the alerts.
package alerts

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"go.yaml.in/yaml/v3"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/monitor"
)

const (
	root       = "../../.."
	monitoring = root + "/contrib/monitoring"
	ruleTests  = monitoring + "/prometheus/alerts_test.yml"
)

// metrics returns the names of all metrics, including the series of histograms, and the result of labeled for each
// of their labels.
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
	// Prometheus records this one for each target.
	known["up"] = true
	for _, m := range cache.Cluster().Metrics() {
		known[m.Name] = true
		if m.Type == monitor.Histogram {
			known[m.Name+"_bucket"], known[m.Name+"_count"], known[m.Name+"_sum"] = true, true, true
		}
		for _, sample := range m.Samples {
			for _, label := range sample.Labels {
				known[labeled(m.Name, label.Name, label.Value)] = true
			}
		}
	}
	return known
}

func labeled(metric, label, value string) string { return metric + "{" + label + "=" + value + "}" }

// check checks that an expression is valid, and that the metrics and the label values that it selects exist.
func check(t *testing.T, known map[string]bool, where, expression string) {
	t.Helper()
	expression = strings.NewReplacer("$__rate_interval", "5m", "$job", "shop").Replace(expression)
	e, err := parser.NewParser(parser.Options{}).ParseExpr(expression)
	if err != nil {
		t.Errorf("%s: %s: %v", where, expression, err)
		return
	}
	parser.Inspect(e, func(n parser.Node, _ []parser.Node) error {
		s, ok := n.(*parser.VectorSelector)
		if !ok {
			return nil
		}
		if !known[s.Name] {
			t.Errorf("%s: unknown metric %s", where, s.Name)
		}
		for _, m := range s.LabelMatchers {
			isExported := m.Name != "__name__" && m.Name != "job"
			if isExported && m.Type == labels.MatchEqual && !known[labeled(s.Name, m.Name, m.Value)] {
				t.Errorf("%s: %s has no label %s", where, s.Name, m)
			}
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

type rule struct {
	Alert, Expr string
	Annotations map[string]string
}

func readRules(t *testing.T) []rule {
	t.Helper()
	var file struct{ Groups []struct{ Rules []rule } }
	if err := yaml.Unmarshal(read(t, monitoring+"/prometheus/alerts.yml"), &file); err != nil {
		t.Fatal(err)
	}
	rules := file.Groups[0].Rules
	if len(rules) < 8 {
		t.Errorf("got %d alerts, want at least 8", len(rules))
	}
	return rules
}

func TestAlertsPassTheirTests(t *testing.T) {
	promtool, err := exec.LookPath("promtool")
	if err != nil && os.Getenv("CI") != "" {
		t.Fatal(err)
	}
	if err != nil {
		t.Skip("there is no promtool: run .ci/install-promtool")
	}
	out, err := exec.CommandContext(t.Context(), promtool, "test", "rules", ruleTests).CombinedOutput()
	if err != nil {
		t.Errorf("promtool: %v\n%s", err, out)
	}
}

func TestEveryAlertHasAFiringAndASilentCase(t *testing.T) {
	var file struct {
		Tests []struct {
			Cases []struct {
				Alert  string `yaml:"alertname"`
				Firing []any  `yaml:"exp_alerts"`
			} `yaml:"alert_rule_test"`
		}
	}
	if err := yaml.Unmarshal(read(t, ruleTests), &file); err != nil {
		t.Fatal(err)
	}
	firing, silent := make(map[string]int), make(map[string]int)
	for _, test := range file.Tests {
		for _, c := range test.Cases {
			if len(c.Firing) > 0 {
				firing[c.Alert]++
			} else {
				silent[c.Alert]++
			}
		}
	}
	for _, r := range readRules(t) {
		if firing[r.Alert] == 0 || silent[r.Alert] == 0 {
			t.Errorf("%s has %d firing and %d silent cases, want both", r.Alert, firing[r.Alert], silent[r.Alert])
		}
	}
}

func TestAlertsNameMetricsThatExist(t *testing.T) {
	known, guide := metrics(t), string(read(t, root+"/docs/monitoring.md"))
	for _, r := range readRules(t) {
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
