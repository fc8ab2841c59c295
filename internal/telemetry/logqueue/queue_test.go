package logqueue

import (
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
)

// sinkFunc is a sink at level Info.
type sinkFunc func(Record)

func (f sinkFunc) Enabled(level hclog.Level) bool { return level >= hclog.Info }
func (f sinkFunc) Write(r Record)                 { f(r) }

func TestBlockedSink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var written []Record
		unblocked := make(chan struct{})
		q := New(sinkFunc(func(r Record) {
			<-unblocked
			written = append(written, r)
		}))
		log := q.Logger()
		log.Debug("disabled")
		log.Info("blocks")
		synctest.Wait()

		start := time.Now()
		state := []int{0}
		for i := range capacity + 10 {
			state[0] = i
			log.Info("queued", "state", state)
			if i >= backlog {
				log.Debug("takes no space")
			}
		}
		q.Flush()
		if took := time.Since(start); took != flushTimeout || q.Dropped() != 10 {
			t.Errorf("took %v and dropped %d records, want %v and 10", took, q.Dropped(), flushTimeout)
		}

		close(unblocked)
		q.Flush()
		for i, r := range written[1 : 1+capacity] {
			if r.Args[1] != fmt.Sprintf("[%d]", i) || !r.Time.Equal(start) {
				t.Fatalf("record %d is %v, want its state and time when it was logged", i, r)
			}
		}
		if got, want := fmt.Sprint(written[1+capacity].Args), "[event log_records_dropped count 10]"; got != want {
			t.Errorf("the last record has %s, want %s", got, want)
		}
	})
}

func TestFailingSinkLosesOnlyItsRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var written string
		q := New(sinkFunc(func(r Record) {
			switch r.Message {
			case "panic":
				panic("broken")
			case "exit":
				runtime.Goexit()
			}
			written += r.Message
		}))
		for _, message := range []string{"a", "panic", "b", "exit", "c"} {
			q.Logger().Info(message)
		}
		q.Flush()
		if written != "abc" {
			t.Errorf("wrote %q, want abc", written)
		}
	})
}
