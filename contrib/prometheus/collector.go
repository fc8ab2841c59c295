// Package prometheus exports the metrics of an imdgo cache through an application's Prometheus
// registry:
//
//	import imdgoprom "github.com/inelpandzic/imdgo/contrib/prometheus"
//
//	prometheus.MustRegister(imdgoprom.NewCollector(cache))
//
// The metrics are described in docs/monitoring.md in the imdgo repository. Applications without a
// registry do not need this module: [github.com/inelpandzic/imdgo/admin] serves the same metrics at
// /metrics.
//
// This module requires imdgo v1.0.0. Until 1.0 is tagged, replace that version by the main branch, and drop the
// replacement afterwards:
//
//	go mod edit -replace github.com/inelpandzic/imdgo=github.com/inelpandzic/imdgo@main
//	go get github.com/inelpandzic/imdgo/contrib/prometheus@main
package prometheus

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/monitor"
)

type collector struct{ cache *imdgo.Cache }

// NewCollector returns a collector that reports all metrics of c. To register several caches, give
// each collector a distinguishing label with [prometheus.WrapRegistererWith].
func NewCollector(c *imdgo.Cache) prometheus.Collector { return collector{c} }

// Describe implements prometheus.Collector. It describes nothing, because the labels depend on the
// maps. The registry then checks the metrics when it collects them.
func (collector) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c collector) Collect(out chan<- prometheus.Metric) {
	for _, m := range c.cache.Cluster().Metrics() {
		for _, s := range m.Samples {
			out <- convert(m, s)
		}
	}
}

func convert(m monitor.Metric, s monitor.Sample) prometheus.Metric {
	labels := make(prometheus.Labels, len(s.Labels))
	for _, l := range s.Labels {
		labels[l.Name] = l.Value
	}
	desc := prometheus.NewDesc(m.Name, m.Help, nil, labels)
	var out prometheus.Metric
	var err error
	if m.Type == monitor.Histogram {
		buckets := make(map[float64]uint64, len(s.Buckets))
		last := len(s.Buckets) - 1
		for _, b := range s.Buckets[:last] { // the last bucket is +Inf
			buckets[b.UpperBound] = b.Count
		}
		out, err = prometheus.NewConstHistogram(desc, s.Buckets[last].Count, s.Value, buckets)
	} else {
		kind := prometheus.GaugeValue
		if m.Type == monitor.Counter {
			kind = prometheus.CounterValue
		}
		out, err = prometheus.NewConstMetric(desc, kind, s.Value)
	}
	if err != nil {
		return prometheus.NewInvalidMetric(desc, err)
	}
	return out
}
