package imdgotest

import (
	"io"
	"os"
	"sync"
	"time"
)

// maxChunk is the maximum number of bytes that a connection's relay goroutine sends in one write. Cutting a
// link does not stop a chunk that is already being sent.
const maxChunk = 16 << 10

// A chunk is a part of a stream with its earliest arrival time. The zero time means immediately.
type chunk struct {
	data []byte
	due  time.Time
}

// queue is one direction of a byte stream: a bounded buffer with read and write deadlines. Readers and
// writers wait on a sync.Cond, because blocking on a mutex would stop the clock of a synctest bubble.
type queue struct {
	limit       int
	arrivalTime func() time.Time // when a chunk written now may arrive; nil for no delay

	mu            sync.Mutex // guards the fields below
	changed       *sync.Cond
	chunks        []chunk
	size          int
	writing       bool  // a write is in progress, and others must wait
	closeErr      error // returned by later writes; buffered data can still be read
	failErr       error // returned by later reads and writes
	readDeadline  deadline
	writeDeadline deadline
}

func newQueue(limit int, arrival func() time.Time) *queue {
	q := &queue{limit: limit, arrivalTime: arrival}
	q.changed = sync.NewCond(&q.mu)
	return q
}

// wait blocks until ready returns true or an error, the queue fails, or the deadline passes.
func (q *queue) wait(d *deadline, ready func() (bool, error)) error {
	for {
		if q.failErr != nil {
			return q.failErr
		}
		if d.passed {
			return os.ErrDeadlineExceeded
		}
		ok, err := ready()
		if ok || err != nil {
			return err
		}
		q.changed.Wait()
	}
}

// write buffers a copy of p, blocking while the buffer is full. Concurrent writes are not interleaved.
func (q *queue) write(p []byte) (n int, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	writerFree := func() (bool, error) { return !q.writing, q.closeErr }
	if err := q.wait(&q.writeDeadline, writerFree); err != nil {
		return 0, err
	}
	q.writing = true
	defer func() {
		q.writing = false
		q.changed.Broadcast()
	}()
	hasSpace := func() (bool, error) { return q.size < q.limit, q.closeErr }
	for n < len(p) {
		if err := q.wait(&q.writeDeadline, hasSpace); err != nil {
			return n, err
		}
		n += q.push(p[n:])
	}
	return n, nil
}

// push buffers as much of p as fits in one chunk and in the buffer, and returns that length.
func (q *queue) push(p []byte) int {
	c := chunk{data: append([]byte(nil), p[:min(len(p), q.limit-q.size, maxChunk)]...)}
	if q.arrivalTime != nil {
		c.due = q.arrivalTime()
	}
	q.chunks = append(q.chunks, c)
	q.size += len(c.data)
	q.changed.Broadcast()
	return len(c.data)
}

// read blocks until at least one byte is available or the deadline passes.
func (q *queue) read(p []byte) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if err := q.wait(&q.readDeadline, q.readable); err != nil {
		return 0, err
	}
	n := copy(p, q.chunks[0].data)
	q.take(n)
	return n, nil
}

// next waits for the first chunk and returns it. The chunk counts against the limit until pop
// removes it.
func (q *queue) next() (chunk, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if err := q.wait(&q.readDeadline, q.readable); err != nil {
		return chunk{}, err
	}
	return q.chunks[0], nil
}

// dueBytes returns the size of the leading chunks that are due and together fit in maxChunk.
func (q *queue) dueBytes() (n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	for _, c := range q.chunks {
		if c.due.After(now) || n+len(c.data) > maxChunk {
			break
		}
		n += len(c.data)
	}
	return n
}

func (q *queue) pop() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.chunks) > 0 { // fail may have emptied the queue since next
		q.take(len(q.chunks[0].data))
	}
}

func (q *queue) readable() (bool, error) {
	if len(q.chunks) == 0 && q.closeErr != nil {
		return false, io.EOF
	}
	return len(q.chunks) > 0, nil
}

// take removes n bytes of the first chunk.
func (q *queue) take(n int) {
	q.size -= n
	q.chunks[0].data = q.chunks[0].data[n:]
	if len(q.chunks[0].data) == 0 {
		q.chunks[0] = chunk{}
		q.chunks = q.chunks[1:]
	}
	q.changed.Broadcast()
}

// close makes later writes fail with err. The reader gets the buffered data, and then io.EOF.
func (q *queue) close(err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closeErr == nil {
		q.closeErr = err
	}
	q.writeDeadline.stop()
	q.changed.Broadcast()
}

// fail drops the buffered data, and makes all later reads and writes fail with err.
func (q *queue) fail(err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.failErr == nil {
		q.failErr = err
	}
	q.chunks = nil
	q.size = 0
	q.readDeadline.stop()
	q.writeDeadline.stop()
	q.changed.Broadcast()
}

func (q *queue) setReadDeadline(t time.Time)  { q.setDeadline(&q.readDeadline, t) }
func (q *queue) setWriteDeadline(t time.Time) { q.setDeadline(&q.writeDeadline, t) }

func (q *queue) setDeadline(d *deadline, t time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.failErr == nil {
		d.set(t, q.changed)
		q.changed.Broadcast()
	}
}

// expiredDeadline is in the past, even in a synctest bubble, whose clock starts in 2000.
var expiredDeadline = time.Unix(1, 0)

// A deadline wakes the waiters on a sync.Cond when it expires. It is guarded by the Cond's lock.
type deadline struct {
	passed bool
	timer  *time.Timer
	seq    int // incremented by set, so that a late timer cannot expire a newer deadline
}

// set replaces the deadline. The zero time means no deadline.
func (d *deadline) set(t time.Time, changed *sync.Cond) {
	d.stop()
	d.seq++
	left := time.Until(t)
	d.passed = !t.IsZero() && left <= 0
	if t.IsZero() || d.passed {
		return
	}
	seq := d.seq
	d.timer = time.AfterFunc(left, func() {
		changed.L.Lock()
		defer changed.L.Unlock()
		if d.seq == seq {
			d.passed = true
			changed.Broadcast()
		}
	})
}

func (d *deadline) stop() {
	if d.timer != nil {
		d.timer.Stop()
		d.timer = nil
	}
}
