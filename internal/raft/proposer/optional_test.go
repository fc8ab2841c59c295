package proposer

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestWaitForTransferIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := new(fakeNode)
		l := leadership{Proposer: n.newProposer(nil)}
		for range 2 {
			n.scarce = false
			if l.trackLogSpace() {
				t.Fatal("optional submissions wait although the log has space")
			}
			n.scarce = true
			start := time.Now()
			for l.trackLogSpace() && time.Since(start) < time.Hour {
				time.Sleep(time.Second)
			}
			if waited := time.Since(start); waited != maxTransferWait {
				t.Errorf("waited for %v, want %v", waited, maxTransferWait)
			}
		}
	})
}
