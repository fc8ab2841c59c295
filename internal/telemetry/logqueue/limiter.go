package logqueue

import (
	"sync"
	"time"
)

// A Limiter keeps recurring warnings from flooding the log: it allows one per minute for each subject. The zero value
// is ready for use.
type Limiter struct {
	mu         sync.Mutex
	lastLogged map[string]time.Time // when each subject was last logged; guarded by mu
}

// Allow reports whether a warning about subject may be logged now.
func (l *Limiter) Allow(subject string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if last, logged := l.lastLogged[subject]; logged && time.Since(last) < time.Minute {
		return false
	}
	if l.lastLogged == nil {
		l.lastLogged = make(map[string]time.Time)
	}
	l.lastLogged[subject] = time.Now()
	return true
}
