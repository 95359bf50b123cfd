// Package pools queues the transactions of keyed requests, so that their pool keeps a connection for
// the handlers' other queries.
package pools

import (
	"context"
	"slices"
	"sync"
)

type requestKey struct{}

// ForRequest marks a context as that of a keyed request. The request must be comparable.
func ForRequest(ctx context.Context, request any) context.Context {
	return context.WithValue(ctx, requestKey{}, request)
}

// A transaction waits for a place in its pool, or has one.
type transaction struct {
	request  any
	admitted chan struct{}
}

type queue struct {
	limit   int
	open    map[any]int // how many transactions each admitted request has
	waiting []*transaction
}

var (
	mu     sync.Mutex
	queues = map[any]*queue{} // of the pools that are in use
)

// Run calls begin, which runs a transaction on the pool. For a keyed request, it first waits until
// that leaves one of the pool's connections free. A size below 2 stands for no limit.
func Run(ctx context.Context, pool any, size func() int, begin func() error) error {
	request := ctx.Value(requestKey{})
	if request == nil {
		return begin()
	}
	limit := size() - 1
	if limit < 1 {
		return begin()
	}
	t := &transaction{request, make(chan struct{})}
	enter(pool, limit, t)
	defer leave(pool, t)
	select {
	case <-t.admitted:
		return begin()
	case <-ctx.Done():
		return ctx.Err()
	}
}

func enter(pool any, limit int, t *transaction) {
	mu.Lock()
	defer mu.Unlock()
	q := queues[pool]
	if q == nil {
		q = &queue{open: map[any]int{}}
		queues[pool] = q
	}
	q.limit = limit
	// A second transaction of a request may be inside the first, and would wait for it.
	if q.open[t.request] > 0 {
		q.admit(t)
	} else {
		q.waiting = append(q.waiting, t)
	}
	q.advance()
}

func leave(pool any, t *transaction) {
	mu.Lock()
	defer mu.Unlock()
	q := queues[pool]
	if i := slices.Index(q.waiting, t); i >= 0 {
		q.waiting = slices.Delete(q.waiting, i, i+1)
	} else if q.open[t.request]--; q.open[t.request] == 0 {
		delete(q.open, t.request)
	}
	if q.advance(); len(q.open) == 0 {
		delete(queues, pool)
	}
}

func (q *queue) advance() {
	for len(q.waiting) > 0 && len(q.open) < q.limit {
		q.admit(q.waiting[0])
		q.waiting = q.waiting[1:]
	}
}

func (q *queue) admit(t *transaction) {
	q.open[t.request]++
	close(t.admitted)
}
