package main

import (
	"math"
	"testing"
	"testing/synctest"
)

// A lone write sends each follower the entry, and then a notice of its commit.
func TestWriteCostsTwoMessagesPerFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got := measure(t, 3).perWrite
		if math.Round(got.messages) != 4 || got.bytes < 2*valueSize {
			t.Errorf("traffic per write = %+v, want 4 messages with at least %d bytes", got, 2*valueSize)
		}
	})
}
