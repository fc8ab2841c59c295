package imdgotest_test

import (
	"fmt"
	"log"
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
	if err := old.Cache.Set("greeting", "hello", imdgo.TTL(time.Minute)); err != nil {
		t.Fatal(err)
	}
	c.Kill(old.Name)
	leader := c.Leader()
	fmt.Println(leader.Cache.Get("greeting"))

	c.Advance(time.Minute)
	fmt.Println(leader.Cache.Get("greeting"))
	// Output:
	// hello true
	// <nil> false
}

// An isolated node serves stale values from its own replica, and catches up once the network heals.
func ExampleCluster_Isolate() {
	t := new(exampleT) // in a real test, use its *testing.T
	defer t.cleanup()

	c := imdgotest.NewCluster(t, 3)
	isolated := c.Followers()[0]
	if err := isolated.Cache.Set("price", 100); err != nil {
		t.Fatal(err)
	}
	c.Isolate(isolated.Name)
	if err := c.Leader().Cache.Set("price", 120); err != nil {
		t.Fatal(err)
	}
	fmt.Println(isolated.Cache.Get("price"))

	c.Heal()
	imdgotest.Eventually(t, 10*time.Second, func() error {
		if price, _ := isolated.Cache.Get("price"); price != 120 {
			return fmt.Errorf("%s has the price %v", isolated.Name, price)
		}
		return nil
	})
	fmt.Println(isolated.Cache.Get("price"))
	// Output:
	// 100 true
	// 120 true
}

// A write is committed only when it has crossed the leader's link.
func ExampleNet_LimitBandwidth() {
	t := new(exampleT) // in a real test, use its *testing.T
	defer t.cleanup()

	c := imdgotest.NewCluster(t, 3)
	leader := c.Leader()
	c.Net().LimitBandwidth(leader.Name, 1_000_000, 0)
	start := time.Now()
	if err := leader.Cache.Set("image", make([]byte, 50_000)); err != nil {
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
	before := c.Net().Traffic(leader.Name)
	if err := leader.Cache.Set("image", make([]byte, 50_000)); err != nil {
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

	if err := cache.Set("code", "4711", imdgo.TTL(time.Hour)); err != nil {
		log.Fatal(err)
	}
	clock.Advance(59 * time.Minute)
	fmt.Println(cache.Get("code"))
	clock.Advance(time.Minute)
	fmt.Println(cache.Get("code"))
	// Output:
	// 4711 true
	// <nil> false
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
