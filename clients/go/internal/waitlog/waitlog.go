// Package waitlog decides when to warn of messages that wait.
package waitlog

import (
	"maps"
	"sync"
	"sync/atomic"
	"time"
)

// interval is the minimum time between two warnings about one scope.
const interval = time.Minute

// A Log follows the waits of one client. Its zero value is ready for use.
type Log struct {
	mu        sync.Mutex
	scopes    map[string]stall
	hasFailed atomic.Bool
}

// A stall is the waits of a scope since its last progress. Consumers loop over a short wait, so no
// single call waits for a minute.
type stall struct{ since, latest, logged time.Time }

// IsFirstFailure returns true once.
func (l *Log) IsFirstFailure() bool { return !l.hasFailed.Swap(true) }

// IsDue notes that a call that began at began is waiting, and reports whether to warn of that now.
func (l *Log) IsDue(scope string, isUrgent bool, began, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.scopes, func(_ string, s stall) bool { return now.Sub(s.latest) >= interval })
	s := l.scopes[scope]
	if s.latest = now; s.since.IsZero() || began.Before(s.since) {
		s.since = began
	}
	isDue := (isUrgent || now.Sub(s.since) >= interval) && now.Sub(s.logged) >= interval
	if isDue {
		s.logged = now
	}
	if l.scopes == nil {
		l.scopes = map[string]stall{}
	}
	l.scopes[scope] = s
	return isDue
}

// NoteProgress notes that a call has got its lease, or has found a duplicate.
func (l *Log) NoteProgress(scope string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s, found := l.scopes[scope]; found {
		s.since = time.Time{}
		l.scopes[scope] = s
	}
}
