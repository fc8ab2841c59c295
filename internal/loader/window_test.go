package loader

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestFullWindowAdmitsNewestStoreFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w window
		admitted := make(chan int, 4)
		for i := range cap(admitted) {
			go func() {
				if w.acquire(t.Context(), minWindow) {
					admitted <- i
				}
			}()
			synctest.Wait()
		}
		for _, want := range []int{0, 3, 2, 1} {
			if len(admitted) != 1 {
				t.Fatalf("%d stores are in flight, want 1", len(admitted))
			}
			got := <-admitted
			if got != want {
				t.Errorf("store %d was admitted, want %d", got, want)
			}
			w.release(minWindow)
			synctest.Wait()
		}
	})
}

func TestStoreIsSkippedAfterItsWait(t *testing.T) {
	for name, test := range map[string]struct{ latency, deadline, want time.Duration }{
		"unknown latency": {0, time.Hour, maxWindowWait},
		"short latency":   {time.Millisecond, time.Hour, minWindowWait + windowWaitRounds*time.Millisecond},
		"long latency":    {time.Second, time.Hour, maxWindowWait},
		"canceled":        {0, time.Second, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), test.deadline)
				defer cancel()
				var w window
				w.acquire(ctx, maxWindow)
				if test.latency != 0 {
					w.observe(test.latency)
				}
				start := time.Now()
				isAdmitted := w.acquire(ctx, maxWindow)
				if isAdmitted || time.Since(start) != test.want {
					t.Errorf("admitted = %t after %v, want false after %v", isAdmitted, time.Since(start), test.want)
				}
				w.release(maxWindow)
				if !w.acquire(ctx, 1) {
					t.Error("the skipped store occupies the window")
				}
			})
		})
	}
}

func TestWindowGrowsWithTheShortestLatency(t *testing.T) {
	var w window
	for _, step := range []struct {
		latency time.Duration
		want    int
	}{
		{time.Second, maxWindow},
		{100 * time.Millisecond, windowRate / 10},
		{time.Second, windowRate / 10},
		{time.Millisecond, minWindow},
	} {
		w.observe(step.latency)
		if w.size() != step.want {
			t.Errorf("size after a store of %v is %d, want %d", step.latency, w.size(), step.want)
		}
	}
}
