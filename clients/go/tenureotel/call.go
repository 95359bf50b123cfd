package tenureotel

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"

	"tenure"
)

var faults = []string{"failed", "lost", "not_recorded", "refused", "store_unreachable", "internal", "lease_lost", "record_unreadable", "response_broken"}

type callKey struct{}

// A call has the span of one Once, Lock or request, and that of its current phase.
type call struct {
	*instruments
	ctx                          context.Context
	name, route, outcome         string
	labels                       []attribute.KeyValue
	hasBegun, hasActed, tookOver bool
	span, phase                  trace.Span
	histogram                    metric.Float64Histogram // of the phase, or nil between phases
	began                        time.Time

	// Other goroutines send commands with the call's context.
	mu      sync.Mutex
	own     []trace.SpanID
	current trace.SpanContext
}

// sender returns the span that a node's spans belong under. A lease keeps the context of its
// acquire, so the active span may be that of an earlier phase.
func (c *call) sender(active trace.SpanContext) trace.SpanContext {
	c.mu.Lock()
	defer c.mu.Unlock()
	if slices.Contains(c.own, active.SpanID()) {
		return c.current
	}
	return active
}

func (c *call) enter(span trace.SpanContext) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.own, c.current = append(c.own, span.SpanID()), span
}

// start returns nil if the tracer panics.
func (c *call) start(name string, labels ...attribute.KeyValue) (span trace.Span) {
	c.harmless(func() {
		_, span = c.tracer.Start(c.ctx, name, trace.WithAttributes(labels...))
		c.enter(span.SpanContext())
		if span.IsRecording() {
			c.spans.Store(traceParentOf(span.SpanContext()), span)
		}
	})
	return span
}

func (c *call) finish(span trace.Span) {
	if span != nil {
		c.harmless(func() {
			c.spans.Delete(traceParentOf(span.SpanContext()))
			span.End()
		})
	}
}

func (c *call) begin() {
	if !c.hasBegun {
		c.hasBegun = true
		if c.span = c.start(c.name, c.labels...); c.span != nil {
			c.ctx = trace.ContextWithSpan(c.ctx, c.span)
		}
	}
}

func (c *call) beginPhase(ctx context.Context, name string, histogram metric.Float64Histogram) context.Context {
	c.begin()
	c.endPhase()
	c.phase, c.histogram, c.began = c.start(name), histogram, time.Now()
	if c.phase == nil {
		return ctx
	}
	return trace.ContextWithSpan(context.WithValue(ctx, callKey{}, c), c.phase)
}

func (c *call) endPhase() {
	if c.histogram == nil {
		return
	}
	c.finish(c.phase)
	c.harmless(func() { c.histogram.Record(c.ctx, time.Since(c.began).Seconds(), metric.WithAttributes(c.labels...)) })
	c.phase, c.histogram = nil, nil
	c.harmless(func() { c.enter(trace.SpanContextFromContext(c.ctx)) })
}

func (c *call) Route(template string) { c.route = template }

func (c *call) Wait(ctx context.Context, key string) context.Context {
	ctx = c.beginPhase(ctx, "tenure.acquire", c.waits)
	if c.includeKeys && c.span != nil {
		c.harmless(func() { c.span.SetAttributes(attribute.String("tenure.key", key)) })
	}
	return ctx
}

func (c *call) Act(ctx context.Context, tookOver bool) context.Context {
	c.hasActed, c.tookOver = true, tookOver
	return c.beginPhase(ctx, "tenure.action", c.actions)
}

func (c *call) Note(outcome string) {
	c.begin()
	c.endPhase()
	c.outcome = outcome
}

func (c *call) End(err error) {
	if !c.hasBegun {
		return
	}
	c.endPhase()
	outcome := c.outcomeOf(err)
	labels := append(slices.Clone(c.labels), attribute.String("tenure.outcome", outcome))
	if c.route != "" {
		labels = append(labels, attribute.String("route", c.route))
	}
	if c.tookOver {
		labels = append(labels, attribute.Bool("tenure.took_over", true))
	}
	c.harmless(func() { c.calls.Add(c.ctx, 1, metric.WithAttributes(labels...)) })
	if c.span == nil {
		return
	}
	c.harmless(func() {
		c.span.SetAttributes(labels...)
		if slices.Contains(faults, outcome) {
			// The message of an error may contain a key.
			c.span.SetAttributes(attribute.String("error.type", outcome))
			c.span.SetStatus(codes.Error, "")
		}
	})
	c.finish(c.span)
}

func (c *call) outcomeOf(err error) string {
	var busy *tenure.InProgressError
	switch {
	case err == nil, c.outcome == "replayed":
		return cmp.Or(c.outcome, "failed")
	case errors.Is(err, tenure.ErrLeaseLost):
		return "lost"
	case c.outcome == "ran" && errors.Is(err, tenure.ErrNotRecorded):
		return "not_recorded"
	case c.hasActed:
		return "failed"
	case errors.As(err, &busy) && busy.FingerprintDiffers, errors.Is(err, tenure.ErrFingerprintMismatch):
		return "key_reused"
	case busy != nil:
		return "in_progress"
	case c.ctx.Err() != nil:
		return "cancelled"
	case errors.Is(err, tenure.ErrUnavailable), errors.Is(err, tenure.ErrUnknown):
		return "store_unreachable"
	}
	return "refused"
}
