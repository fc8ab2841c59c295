package monitor

// Metric is a metric family of one node, in the Prometheus data model. Package admin serves all
// metrics in the Prometheus text format, and the modules contrib/prometheus and contrib/otel export
// them through your program's own registry.
type Metric struct {
	Name string // for example "imdgo_writes_total"
	Help string
	Type MetricType
	// Samples holds one sample for each combination of label values.
	Samples []Sample
}

// MetricType is the Prometheus type of a metric.
type MetricType uint8

const (
	// Gauge is a value that can go up and down.
	Gauge MetricType = iota
	// Counter is a value that never decreases while the process runs.
	Counter
	// Histogram is a distribution of observations, counted in buckets.
	Histogram
)

// String returns "gauge", "counter" or "histogram".
func (t MetricType) String() string {
	return []string{Gauge: "gauge", Counter: "counter", Histogram: "histogram"}[min(t, Histogram)]
}

// Sample is the value of a metric for one set of labels.
type Sample struct {
	Labels []Label // sorted by name
	Value  float64 // for a histogram, the sum of all observations
	// Buckets holds a histogram's cumulative counts in increasing order of their bounds. The last
	// bound is +Inf.
	Buckets []Bucket
}

// Label is a name-value pair that identifies a sample.
type Label struct{ Name, Value string }

// Bucket counts the observations that are less than or equal to UpperBound.
type Bucket struct {
	UpperBound float64
	Count      uint64
}
