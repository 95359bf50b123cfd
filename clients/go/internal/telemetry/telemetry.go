// Package telemetry has the hooks that the module tenureotel implements. No hook panics.
package telemetry

import (
	"context"
	"sync/atomic"
)

// Of returns where a *tenure.Client keeps its hooks. The package tenure sets it.
var Of func(client any) *atomic.Pointer[Hooks]

// Hooks instrument one client.
type Hooks struct {
	// Watch prepares a "once", a "lock" or a "request".
	Watch func(ctx context.Context, operation, scope string) Watch
	// TraceParent returns the W3C traceparent for a command, or "".
	TraceParent func(context.Context) string
	// Link notes that a command went in a batch with the traceparent of another.
	Link func(own, ofBatch string)
}

// A Watch follows one call.
type Watch interface {
	// Route sets the template of a request's route, or "".
	Route(template string)
	// Wait begins the acquire, and returns its context.
	Wait(ctx context.Context, key string) context.Context
	// Act begins the action, and returns its context.
	Act(ctx context.Context, tookOver bool) context.Context
	// Note ends the acquire or the action, and sets the outcome. The default is "failed".
	Note(outcome string)
	// End ends the call with its error. A call without a Wait or a Note is not reported.
	End(err error)
}
