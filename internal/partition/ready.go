package partition

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/inelpandzic/imdgo/forward"
	"github.com/inelpandzic/imdgo/internal/wait"
	"github.com/inelpandzic/imdgo/internal/wire"
)

// wholePause is the time between two questions whether all partitions have all of their copies.
const wholePause = 10 * time.Millisecond

// looked is the result of the home leader's last look at all partitions.
type looked struct {
	mu       sync.Mutex // guards the fields below
	begun    int        // the number of looks that have begun
	finished int        // the number of the last look that has finished
	missing  string     // "": all partitions had all of their copies then
	next     chan struct{}
}

// begin counts a look, and returns its number.
func (l *looked) begin() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.begun++
	return l.begun
}

// finish records the result of a look.
func (l *looked) finish(number int, missing string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.finished, l.missing = number, missing
	if l.next != nil {
		close(l.next)
		l.next = nil
	}
}

// after returns the result of a look that began after the one with a number, or a channel that is
// closed after the next look.
func (l *looked) after(number int) (missing string, next <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.finished > number {
		return l.missing, nil
	}
	if l.next == nil {
		l.next = make(chan struct{})
	}
	return "", l.next
}

// lastBegun returns the number of the last look that has begun.
func (l *looked) lastBegun() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.begun
}

// whatIsMissing says which copies are missing. Only the home leader knows.
func (p *Partitions) whatIsMissing(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	for last := p.looked.lastBegun(); ; {
		missing, next := p.looked.after(last)
		if next == nil {
			return missing, nil
		}
		p.Wake()
		select {
		case <-next:
		case <-ctx.Done():
			return "", errors.New("the leader has not looked at the partitions in time")
		}
	}
}

// Ready waits until each partition has as many copies as fit. If there are no partitions,
// Ready returns at once.
func (p *Partitions) Ready(ctx context.Context) error {
	if t, _, err := p.table.load(); t == nil {
		return err
	}
	reason := errors.New("no leader")
	for ; ; wait.Pause(ctx, wholePause) {
		if m := p.member.Load(); m != nil {
			if leader, ok := m.Home().Leader(); ok {
				r, err := p.exchange(ctx, m, string(wire.Address(leader.Addr, leader.Incarnation)),
					&request{Ask: askWhole})
				if err == nil && r.Missing == "" {
					return nil
				}
				if err == nil {
					err = errors.New(r.Missing)
				}
				if ctx.Err() == nil { // else the end of the context is the reason for this error
					reason = err
				}
			}
		}
		if ctx.Err() != nil {
			return fmt.Errorf("%w: waiting for the copies of all partitions: %w: %w", forward.ErrTimeout,
				reason, ctx.Err())
		}
	}
}
