// Package otel exports the metrics of an imdgo cache to OpenTelemetry. Register the producer with
// an SDK reader, which then collects the cache's metrics along with the application's:
//
//	import imdgootel "github.com/inelpandzic/imdgo/contrib/otel"
//
//	reader := metric.NewPeriodicReader(exporter, metric.WithProducer(imdgootel.NewProducer(cache)))
//
// The metric names are the same as in Prometheus. They are described in docs/monitoring.md in the
// imdgo repository.
//
// This module requires imdgo v1.0.0. Until 1.0 is tagged, replace that version by the main branch, and drop the
// replacement afterwards:
//
//	go mod edit -replace github.com/inelpandzic/imdgo=github.com/inelpandzic/imdgo@main
//	go get github.com/inelpandzic/imdgo/contrib/otel@main
package otel

import (
	"context"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/instrumentation"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/monitor"
)

type producer struct {
	cache *imdgo.Cache
	began time.Time
}

// NewProducer returns a producer that reports all metrics of c. Counters and histograms use
// cumulative temporality.
func NewProducer(c *imdgo.Cache) metric.Producer { return &producer{c, time.Now()} }

// Produce implements metric.Producer.
func (p *producer) Produce(context.Context) ([]metricdata.ScopeMetrics, error) {
	now := time.Now()
	out := metricdata.ScopeMetrics{Scope: instrumentation.Scope{Name: "github.com/inelpandzic/imdgo"}}
	for _, m := range p.cache.Cluster().Metrics() {
		out.Metrics = append(out.Metrics, metricdata.Metrics{Name: m.Name, Description: m.Help, Data: p.data(m, now)})
	}
	return []metricdata.ScopeMetrics{out}, nil
}

func (p *producer) data(m monitor.Metric, now time.Time) metricdata.Aggregation {
	if m.Type == monitor.Histogram {
		h := metricdata.Histogram[float64]{Temporality: metricdata.CumulativeTemporality}
		for _, s := range m.Samples {
			h.DataPoints = append(h.DataPoints, p.histogram(s, now))
		}
		return h
	}
	var points []metricdata.DataPoint[float64]
	for _, s := range m.Samples {
		points = append(points, metricdata.DataPoint[float64]{
			Attributes: attributes(s),
			StartTime:  p.began,
			Time:       now,
			Value:      s.Value,
		})
	}
	if m.Type == monitor.Counter {
		return metricdata.Sum[float64]{
			Temporality: metricdata.CumulativeTemporality,
			IsMonotonic: true,
			DataPoints:  points,
		}
	}
	return metricdata.Gauge[float64]{DataPoints: points}
}

// histogram converts cumulative bucket counts to per-bucket counts.
func (p *producer) histogram(s monitor.Sample, now time.Time) metricdata.HistogramDataPoint[float64] {
	point := metricdata.HistogramDataPoint[float64]{
		Attributes: attributes(s),
		StartTime:  p.began,
		Time:       now,
		Sum:        s.Value,
	}
	for i, b := range s.Buckets {
		if i < len(s.Buckets)-1 {
			point.Bounds = append(point.Bounds, b.UpperBound)
		}
		point.BucketCounts = append(point.BucketCounts, b.Count-point.Count)
		point.Count = b.Count
	}
	return point
}

func attributes(s monitor.Sample) attribute.Set {
	var all []attribute.KeyValue
	for _, l := range s.Labels {
		all = append(all, attribute.String(l.Name, l.Value))
	}
	return attribute.NewSet(all...)
}
