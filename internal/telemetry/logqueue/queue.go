// Package logqueue decouples the engine from the application's logger.
//
// A logger can block indefinitely, for example on a full pipe, and the engine logs while it holds locks. The engine
// therefore only appends a copy of each record to a bounded queue, and one goroutine makes all calls of the logger.
package logqueue

import (
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/inelpandzic/imdgo/internal/guard"
	"github.com/inelpandzic/imdgo/internal/panics"
	"github.com/inelpandzic/imdgo/internal/wait"
)

const (
	// capacity is the maximum number of queued records. Further ones are dropped.
	capacity = 1024
	// backlog is the length from which the queue skips the levels that were last found disabled, so that they
	// displace no other records. Below it, all records are queued, because the logger's level can change.
	backlog = 64
	// flushTimeout bounds [Queue.Flush].
	flushTimeout = time.Second
)

// A Record is one log line.
type Record struct {
	Time    time.Time
	Level   hclog.Level
	Name    string // the name of the component; may be empty
	Message string
	Args    []any // alternating keys and values
}

// A Queue holds the records that its [Sink] has yet to write. Its goroutine runs only while there are any.
type Queue struct {
	sink   Sink
	writer panics.Group

	mu       sync.Mutex // guards the fields below
	records  []Record
	writing  bool        // the goroutine runs
	drained  wait.Signal // broadcast when it exits
	disabled map[hclog.Level]bool
	dropped  uint64
	reported uint64 // the part of dropped that has been logged
}

// New returns an empty queue in front of sink.
func New(sink Sink) *Queue {
	// If the sink panics, its record is lost. The node need not stop, because the sink cannot have corrupted it.
	ignore := func(error) {}
	return &Queue{sink: sink, writer: panics.Group{Fail: ignore}, disabled: make(map[hclog.Level]bool)}
}

// Logger returns a logger that appends to the queue, and never blocks.
func (q *Queue) Logger() hclog.Logger {
	logger := hclog.NewInterceptLogger(&hclog.LoggerOptions{Output: io.Discard, Level: hclog.Off})
	logger.RegisterSink(q)
	return logger
}

// Accept implements [hclog.SinkAdapter].
func (q *Queue) Accept(name string, level hclog.Level, msg string, args ...any) {
	r := Record{Time: time.Now(), Level: level, Name: name, Message: msg, Args: make([]any, len(args))}
	for i, arg := range args {
		r.Args[i] = immutable(arg)
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case len(q.records) >= backlog && q.disabled[level]:
	case len(q.records) >= capacity:
		q.dropped++
	default:
		q.records = append(q.records, r)
	}
	if !q.writing {
		q.writing = true
		q.writer.Go(q.drain)
	}
}

// immutable returns arg, or a copy if the engine could modify it before the sink reads it.
func immutable(arg any) any {
	switch arg := arg.(type) {
	case nil, bool, time.Time:
		return arg
	case []string:
		return slices.Clone(arg)
	case error:
		return errors.New(guard.Sprint(arg))
	case hclog.Format:
		if len(arg) > 0 {
			return fmt.Sprintf(fmt.Sprint(arg[0]), arg[1:]...)
		}
	}
	if v := reflect.ValueOf(arg); v.CanInt() || v.CanUint() || v.CanFloat() {
		return arg
	}
	return guard.Sprint(arg)
}

// drain writes records until the queue is empty.
func (q *Queue) drain() {
	interrupted := true
	defer func() {
		if interrupted { // the sink panicked, or called runtime.Goexit
			q.writer.Go(q.drain)
		}
	}()
	for r, ok := q.next(); ok; r, ok = q.next() {
		enabled := q.sink.Enabled(r.Level)
		q.setEnabled(r.Level, enabled)
		if enabled {
			q.sink.Write(r)
		}
	}
	interrupted = false
}

// next removes and returns the oldest record. If it reports false, the goroutine must exit.
func (q *Queue) next() (Record, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.records) > 0 {
		r := q.records[0]
		q.records = q.records[1:]
		return r, true
	}
	if n := q.dropped - q.reported; n > 0 {
		q.reported = q.dropped
		return Record{Time: time.Now(), Level: hclog.Warn,
			Message: "dropped log records because the logger was too slow",
			Args:    []any{"event", "log_records_dropped", "count", n}}, true
	}
	q.writing = false
	q.drained.Broadcast()
	q.records = nil
	return Record{}, false
}

func (q *Queue) setEnabled(level hclog.Level, enabled bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.disabled[level] = !enabled
}

// Flush waits until all records are written and the goroutine exits, for at most a second.
func (q *Queue) Flush() {
	drained := q.whenDrained()
	if drained == nil {
		return
	}
	select {
	case <-drained:
	case <-time.After(flushTimeout):
	}
}

// whenDrained returns a channel that is closed when the goroutine exits, or nil if none runs.
func (q *Queue) whenDrained() <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !q.writing {
		return nil
	}
	return q.drained.Next()
}

// Dropped returns the number of records that did not fit into the queue.
func (q *Queue) Dropped() uint64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.dropped
}
