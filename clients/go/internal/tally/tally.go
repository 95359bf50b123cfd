// Package tally counts work that a shutdown waits for.
package tally

import (
	"context"
	"sync"
)

// A Tally is like a [sync.WaitGroup], but work may be added during a wait, and a wait can end early.
type Tally struct {
	mu    sync.Mutex
	count int
	idle  chan struct{}
}

// Add counts one piece of work, and returns how many there are.
func (t *Tally) Add() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.count++
	return t.count
}

// Done ends one piece of work.
func (t *Tally) Done() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.count--; t.count == 0 && t.idle != nil {
		close(t.idle)
		t.idle = nil
	}
}

// Count returns how many pieces of work there are.
func (t *Tally) Count() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.count
}

// Go runs f in a goroutine, as one piece of work.
func (t *Tally) Go(f func()) {
	t.Add()
	go func() {
		defer t.Done()
		f()
	}()
}

// Wait blocks until there is no work, or ctx ends.
func (t *Tally) Wait(ctx context.Context) error {
	t.mu.Lock()
	if t.count == 0 {
		t.mu.Unlock()
		return nil
	}
	if t.idle == nil {
		t.idle = make(chan struct{})
	}
	idle := t.idle
	t.mu.Unlock()
	select {
	case <-idle:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
