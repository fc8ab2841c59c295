package admin

import (
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/inelpandzic/imdgo/monitor"
)

// metrics serves all metrics in the Prometheus text format.
func (h *handler) metrics(w http.ResponseWriter, _ *request) error {
	var out []byte
	for _, m := range append(h.cluster.Metrics(), h.requests.metric()) {
		out = appendMetric(out, m)
	}
	w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	_, err := w.Write(out)
	return err
}

// appendMetric appends a metric. See https://prometheus.io/docs/instrumenting/exposition_formats.
func appendMetric(b []byte, m monitor.Metric) []byte {
	b = append(b, "# HELP "+m.Name+" "+helpEscaper.Replace(m.Help)+"\n"...)
	b = append(b, "# TYPE "+m.Name+" "+m.Type.String()+"\n"...)
	for _, s := range m.Samples {
		if m.Type != monitor.Histogram {
			b = appendSample(b, m.Name, s.Labels, "", s.Value)
			continue
		}
		count := uint64(0)
		for _, bucket := range s.Buckets {
			count = bucket.Count
			b = appendSample(b, m.Name+"_bucket", s.Labels, formatFloat(bucket.UpperBound), float64(count))
		}
		b = appendSample(b, m.Name+"_sum", s.Labels, "", s.Value)
		b = appendSample(b, m.Name+"_count", s.Labels, "", float64(count))
	}
	return b
}

// helpEscaper escapes help texts.
var helpEscaper = strings.NewReplacer(`\`, `\\`, "\n", `\n`)

// labelEscaper escapes label values.
var labelEscaper = strings.NewReplacer(`\`, `\\`, "\n", `\n`, `"`, `\"`)

// appendSample appends one line. bound is the "le" label of a histogram bucket, and "" for other samples.
func appendSample(b []byte, name string, labels []monitor.Label, bound string, value float64) []byte {
	b = append(b, name...)
	separator := byte('{')
	add := func(name, value string) {
		b = append(b, separator)
		b = append(b, name+`="`+labelEscaper.Replace(strings.ToValidUTF8(value, "\ufffd"))+`"`...)
		separator = ','
	}
	for _, l := range labels {
		add(l.Name, l.Value)
	}
	if bound != "" {
		add("le", bound)
	}
	if separator == ',' {
		b = append(b, '}')
	}
	return append(b, " "+formatFloat(value)+"\n"...)
}

func formatFloat(f float64) string {
	if math.IsInf(f, 1) {
		return "+Inf"
	}
	return strconv.FormatFloat(f, 'g', -1, 64)
}

// statusWriter records the response status.
type statusWriter struct {
	http.ResponseWriter
	status  int
	written bool
}

// WriteHeader implements http.ResponseWriter.
func (w *statusWriter) WriteHeader(status int) {
	w.status = status
	w.written = true
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w *statusWriter) Write(b []byte) (int, error) {
	w.written = true
	return w.ResponseWriter.Write(b)
}

// Unwrap returns the original writer for http.ResponseController.
func (w *statusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// requestCounter counts requests by route and status.
type requestCounter struct {
	mu     sync.Mutex // guards counts
	counts map[routeStatus]uint64
}

type routeStatus struct {
	pattern string
	status  int
}

func (r *requestCounter) add(pattern string, status int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.counts == nil {
		r.counts = make(map[routeStatus]uint64)
	}
	r.counts[routeStatus{pattern, status}]++
}

// metric returns the counts as a metric.
func (r *requestCounter) metric() monitor.Metric {
	r.mu.Lock()
	defer r.mu.Unlock()
	m := monitor.Metric{
		Name: "imdgo_http_requests_total",
		Help: "Requests to the management API.",
		Type: monitor.Counter,
	}
	for key, n := range r.counts {
		m.Samples = append(m.Samples, monitor.Sample{
			Value: float64(n),
			Labels: []monitor.Label{{Name: "code", Value: strconv.Itoa(key.status)},
				{Name: "route", Value: key.pattern}},
		})
	}
	slices.SortFunc(m.Samples, func(a, b monitor.Sample) int {
		return strings.Compare(a.Labels[1].Value+a.Labels[0].Value, b.Labels[1].Value+b.Labels[0].Value)
	})
	return m
}
