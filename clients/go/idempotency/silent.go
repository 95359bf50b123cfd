package idempotency

import (
	"context"
	"net/http"
	"sync"
	"time"

	"tenure"
	"tenure/internal/adapter"
	"tenure/internal/clock"
	"tenure/internal/defaults"
)

// In echo and gin, a handler that has written nothing has either answered 200, or left its result or
// error for outer middleware to render. So the lease stays held until that happens, or until the request
// is over without it.

// renderTime is how long after the end of its context a request may still get a response. A disconnect,
// or a timeout middleware, ends the context before anything is rendered.
const renderTime = 2 * time.Second

// watchSilence stores an empty 200, unless a response is rendered first. It takes the lease over.
func (m *Middleware) watchSilence(rec *recorder, lease *tenure.Lease, silence *adapter.Silence) {
	silent := *rec
	silent.finish()
	name, settled := lease.Name(), make(chan struct{})
	m.watched.Store(name, settled)
	m.watching.Add()
	watch, stop := context.WithTimeout(context.Background(), defaults.Lease)
	var once sync.Once
	settle := func(status int, notKept string) {
		once.Do(func() {
			defer m.watching.Done()
			stop()
			var payload *tenure.Payload
			if silent.status, silent.notKept = status, notKept; status < 400 {
				payload = m.payloadOf(&silent)
			}
			if payload != nil {
				m.record(context.Background(), &silent, lease, payload)
			}
			lease.End(errUnfinished)
			m.watched.CompareAndDelete(name, settled)
			close(settled)
		})
	}
	// Nothing marks the end of a late response, so only the status of a success can be stored.
	rec.isWatched, silence.OnRender = true, func(status int) { settle(status, bodyBroken) }
	go func() {
		if ended := rec.request.Done(); ended != nil {
			select {
			case <-ended:
			case <-watch.Done():
			}
		}
		if clock.Sleep(watch, renderTime) {
			settle(http.StatusOK, "")
		} else {
			// Outer middleware is still running, and may yet render an error.
			settle(http.StatusGatewayTimeout, "")
		}
	}()
}

// awaitSilence lets a prompt retry wait for [Middleware.watchSilence], in place of a 409.
func (m *Middleware) awaitSilence(ctx context.Context, name tenure.Name) {
	if settled, ok := m.watched.Load(name); ok {
		select {
		case <-settled.(chan struct{}):
		case <-ctx.Done():
		case <-time.After(2 * renderTime):
		}
	}
}
