package proposer

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestWaitForTransferIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		scarce := false
		l := leadership{Proposer: New(Config{IsLogScarce: func() bool { return scarce }})}
		for range 2 {
			scarce = false
			if l.yieldsToTransfer() {
				t.Fatal("optional submissions wait although the log has space")
			}
			scarce = true
			start := time.Now()
			for l.yieldsToTransfer() && time.Since(start) < time.Hour {
				time.Sleep(time.Second)
			}
			if waited := time.Since(start); waited != maxTransferWait {
				t.Errorf("waited for %v, want %v", waited, maxTransferWait)
			}
		}
	})
}
