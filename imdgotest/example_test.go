package imdgotest_test

import (
	"context"
	"fmt"
	"log"
	"strings"
	"testing"
	"time"

	"github.com/inelpandzic/imdgo"
	"github.com/inelpandzic/imdgo/imdgotest"
)

// An acknowledged write survives the crash of the leader and still expires on time.
func ExampleCluster() {
	t := new(exampleT) // in a real test, use its *testing.T
	defer t.cleanup()

	c := imdgotest.NewCluster(t, 3)
	old := c.Leader()
	texts, err := imdgo.OpenMap[string, string](old.Cache, "texts")
	if err != nil {
		t.Fatal(err)
	}
	if err := texts.Set(context.Background(), "greeting", "hello", imdgo.TTL(time.Minute)); err != nil {
		t.Fatal(err)
	}
	c.Kill(old.Name)
	texts, err = imdgo.OpenMap[string, string](c.Leader().Cache, "texts")
	if err != nil {
		t.Fatal(err)
	}
	fmt.Println(texts.Get("greeting"))

	c.Advance(time.Minute)
	_, found := texts.Get("greeting")
	fmt.Println(found)
	// Output:
	// hello true
	// false
}

// An isolated node serves stale values from its own replica, and catches up once the network heals.
func ExampleCluster_Isolate() {
	t := new(exampleT) // in a real test, use its *testing.T
	defer t.cleanup()

	c := imdgotest.NewCluster(t, 3)
	isolated := c.Followers()[0]
	prices, err := imdgo.OpenMap[string, string](isolated.Cache, "prices")
	if err != nil {
		t.Fatal(err)
	}
	if err := prices.Set(context.Background(), "tea", "1.00"); err != nil {
		t.Fatal(err)
	}
	c.Isolate(isolated.Name)
	leaderPrices, err := imdgo.OpenMap[string, string](c.Leader().Cache, "prices")
	if err != nil {
		t.Fatal(err)
	}
	if err := leaderPrices.Set(context.Background(), "tea", "1.20"); err != nil {
		t.Fatal(err)
	}
	fmt.Println(prices.Get("tea"))

	c.Heal()
	imdgotest.Eventually(t, 10*time.Second, func() error {
		if price, _ := prices.Get("tea"); price != "1.20" {
			return fmt.Errorf("%s has the price %v", isolated.Name, price)
		}
		return nil
	})
	fmt.Println(prices.Get("tea"))
	// Output:
	// 1.00 true
	// 1.20 true
}

// A write is committed only when it has crossed the leader's link.
func ExampleNet_LimitBandwidth() {
	t := new(exampleT) // in a real test, use its *testing.T
	defer t.cleanup()

	c := imdgotest.NewCluster(t, 3)
	leader := c.Leader()
	pages, err := imdgo.OpenMap[string, string](leader.Cache, "pages")
	if err != nil {
		t.Fatal(err)
	}
	c.Net().LimitBandwidth(leader.Name, 1_000_000, 0)
	start := time.Now()
	if err := pages.Set(context.Background(), "home", strings.Repeat("x", 50_000)); err != nil {
		t.Fatal(err)
	}
	fmt.Println(time.Since(start) >= 50*time.Millisecond)
	// Output: true
}

// The leader sends each value to its followers.
func ExampleNet_Traffic() {
	t := new(exampleT) // in a real test, use its *testing.T
	defer t.cleanup()

	c := imdgotest.NewCluster(t, 3)
	leader := c.Leader()
	pages, err := imdgo.OpenMap[string, string](leader.Cache, "pages")
	if err != nil {
		t.Fatal(err)
	}
	before := c.Net().Traffic(leader.Name)
	if err := pages.Set(context.Background(), "home", strings.Repeat("x", 50_000)); err != nil {
		t.Fatal(err)
	}
	after := c.Net().Traffic(leader.Name)
	fmt.Println(after.Bytes-before.Bytes >= 50_000)
	// Output: true
}

// Testing TTLs requires only a Clock and a single-node cache.
func ExampleClock() {
	clock := imdgotest.NewClock()
	cache, err := imdgo.New(imdgo.WithClock(clock.Node("n1")))
	if err != nil {
		log.Fatal(err)
	}
	defer cache.Close()

	codes, err := imdgo.OpenMap[string, string](cache, "codes")
	if err != nil {
		log.Fatal(err)
	}
	if err := codes.Set(context.Background(), "ada", "4711", imdgo.TTL(time.Hour)); err != nil {
		log.Fatal(err)
	}
	clock.Advance(59 * time.Minute)
	fmt.Println(codes.Get("ada"))
	clock.Advance(time.Minute)
	_, found := codes.Get("ada")
	fmt.Println(found)
	// Output:
	// 4711 true
	// false
}

// exampleT stands in for the *testing.T that examples lack.
type exampleT struct {
	testing.TB
	cleanups []func()
}

func (*exampleT) Helper()                        {}
func (*exampleT) Failed() bool                   { return false }
func (*exampleT) Fatal(a ...any)                 { log.Fatal(a...) }
func (*exampleT) Fatalf(format string, a ...any) { log.Fatalf(format, a...) }
func (*exampleT) Errorf(format string, a ...any) { log.Fatalf(format, a...) }
func (t *exampleT) Cleanup(f func())             { t.cleanups = append(t.cleanups, f) }

func (t *exampleT) cleanup() {
	for _, f := range t.cleanups {
		f()
	}
}
