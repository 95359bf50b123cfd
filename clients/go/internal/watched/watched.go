// Package watched keeps a value up to date with the file that it comes from.
package watched

import (
	"bytes"
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"tenure/internal/clock"
)

// interval is how long Get goes without reading the file.
const interval = time.Second

// A Value is the last good value of a file. It compares the content, so it follows a changed symlink,
// and does not depend on time stamps. A nil *Value has the zero value.
type Value[T any] struct {
	path  string
	parse func(content []byte, last T) (T, error)
	due   atomic.Int64 // on [clock.Now]

	mu      sync.Mutex
	value   T
	content []byte
	readAt  time.Duration
}

// Fixed returns a value that has no file.
func Fixed[T any](value T) *Value[T] { return &Value[T]{value: value} }

// File returns a value that was parsed from content. parse gets each change, and the last good value.
func File[T any](path string, content []byte, value T, parse func(content []byte, last T) (T, error)) *Value[T] {
	return &Value[T]{path: path, parse: parse, value: value, content: content}
}

// Get returns the value, which is at most a second old.
func (v *Value[T]) Get() (value T) {
	if v == nil {
		return value
	}
	if due, now := v.due.Load(), clock.Now(); v.path != "" && int64(now) >= due && v.due.CompareAndSwap(due, int64(now+interval)) {
		return v.Reload()
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.value
}

// Reload reads the file now. One that is missing, is not a regular file or cannot be parsed leaves the
// value as it is.
func (v *Value[T]) Reload() T {
	if v == nil || v.path == "" {
		return v.Get()
	}
	readAt := clock.Now()
	content, err := readRegular(v.path)
	v.mu.Lock()
	defer v.mu.Unlock()
	if err == nil && readAt >= v.readAt && !bytes.Equal(content, v.content) {
		v.content, v.readAt = content, readAt
		if value, err := v.parse(content, v.value); err == nil {
			v.value = value
		}
	}
	return v.value
}

// readRegular does not open a pipe, which would block, or be empty the second time.
func readRegular(path string) ([]byte, error) {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return nil, errors.New("not a regular file")
	}
	return os.ReadFile(path)
}
