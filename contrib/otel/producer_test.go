package otel_test

import (
	"context"
	"fmt"
	"log"
	"testing"

	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	"github.com/inelpandzic/imdgo"
	imdgootel "github.com/inelpandzic/imdgo/contrib/otel"
)

func ExampleNewProducer() {
	cache, err := imdgo.New()
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()
	_ = cache.Set("key", "value")
	// A real program would use a PeriodicReader with an exporter.
	reader := metric.NewManualReader(metric.WithProducer(imdgootel.NewProducer(cache)))
	provider := metric.NewMeterProvider(metric.WithReader(reader))
	defer provider.Shutdown(context.Background())
	var all metricdata.ResourceMetrics
	err = reader.Collect(context.Background(), &all)
	fmt.Println(len(all.ScopeMetrics[0].Metrics) >= 40, err)
	// Output: true <nil>
}

func TestEveryMetricArrives(t *testing.T) {
	cache, err := imdgo.New()
	if err != nil {
		t.Fatal(err)
	}
	defer cache.Close()
	// A write before the node is ready first registers its map, which the histogram also counts.
	if err := cache.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	for i := range 10 {
		if err := cache.Set(fmt.Sprint(i), i); err != nil {
			t.Fatal(err)
		}
	}
	scopes, err := imdgootel.NewProducer(cache).Produce(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	want := cache.Cluster().Metrics()
	if len(scopes[0].Metrics) != len(want) {
		t.Errorf("%d metrics, want %d", len(scopes[0].Metrics), len(want))
	}
	for _, m := range scopes[0].Metrics {
		switch data := m.Data.(type) {
		case metricdata.Histogram[float64]:
			if m.Name != "imdgo_write_duration_seconds" {
				continue
			}
			p, sum := data.DataPoints[0], uint64(0)
			for _, n := range p.BucketCounts {
				sum += n
			}
			if p.Count != 10 || sum != 10 || len(p.BucketCounts) != len(p.Bounds)+1 {
				t.Errorf("%+v", p)
			}
		case metricdata.Sum[float64]:
			if !data.IsMonotonic || len(data.DataPoints) == 0 {
				t.Errorf("%s: %+v", m.Name, data)
			}
		}
	}
}
