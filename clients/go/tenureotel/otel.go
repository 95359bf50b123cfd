// Package tenureotel adds OpenTelemetry spans and metrics to Once, Lock and the middleware.
package tenureotel

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	"go.opentelemetry.io/otel/trace"

	"tenure"
	"tenure/internal/telemetry"
)

// Options configure [Instrument].
type Options struct {
	// TracerProvider and MeterProvider create Tenure's spans and metrics. The defaults are the
	// global providers.
	TracerProvider trace.TracerProvider
	MeterProvider  metric.MeterProvider
	// IncludeKeys adds each call's key to its span, as the attribute tenure.key. It is off by
	// default, because keys can contain personal data.
	IncludeKeys bool
}

// Instrument turns on OpenTelemetry spans and metrics for a client's Once and Lock calls, and for
// the requests of every middleware that uses the client.
func Instrument(client *tenure.Client, o Options) error {
	if o.TracerProvider == nil {
		o.TracerProvider = otel.GetTracerProvider()
	}
	if o.MeterProvider == nil {
		o.MeterProvider = otel.GetMeterProvider()
	}
	meter := o.MeterProvider.Meter("tenure")
	seconds := func(name, description string) (metric.Float64Histogram, error) {
		buckets := metric.WithExplicitBucketBoundaries(.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 300)
		return meter.Float64Histogram(name, metric.WithUnit("s"), metric.WithDescription(description), buckets)
	}
	calls, callsErr := meter.Int64Counter("tenure.client.calls", metric.WithUnit("{call}"), metric.WithDescription("Calls by outcome"))
	waits, waitsErr := seconds("tenure.client.wait.duration", "Time to acquire a key")
	actions, actionsErr := seconds("tenure.client.action.duration", "Time in the action")
	if err := errors.Join(callsErr, waitsErr, actionsErr); err != nil {
		return err
	}
	in := &instruments{tracer: o.TracerProvider.Tracer("tenure"), calls: calls, waits: waits, actions: actions, includeKeys: o.IncludeKeys}
	telemetry.Of(client).Store(&telemetry.Hooks{Watch: in.watch, TraceParent: in.traceParent, Link: in.link})
	return nil
}

type instruments struct {
	tracer         trace.Tracer
	calls          metric.Int64Counter
	waits, actions metric.Float64Histogram
	includeKeys    bool
	spans          sync.Map // the running sampled spans of calls, by traceparent
	warning        sync.Once
}

// harmless keeps the panic of a tracer or meter from the call.
func (in *instruments) harmless(work func()) {
	defer func() {
		if cause := recover(); cause != nil {
			in.warning.Do(func() { otel.Handle(fmt.Errorf("tenure: spans or metrics are missing after a panic: %v", cause)) })
		}
	}()
	work()
}

func (in *instruments) watch(ctx context.Context, operation, scope string) telemetry.Watch {
	labels := []attribute.KeyValue{attribute.String("tenure.operation", operation), attribute.String("tenure.scope", scope)}
	return &call{instruments: in, ctx: ctx, name: "tenure." + operation, labels: labels}
}

func (in *instruments) traceParent(ctx context.Context) (header string) {
	in.harmless(func() {
		active := trace.SpanContextFromContext(ctx)
		if c, ok := ctx.Value(callKey{}).(*call); ok {
			active = c.sender(active)
		}
		header = traceParentOf(active)
	})
	return header
}

func traceParentOf(span trace.SpanContext) string {
	if !span.IsValid() {
		return ""
	}
	return fmt.Sprintf("00-%s-%s-%s", span.TraceID(), span.SpanID(), span.TraceFlags()&trace.FlagsSampled)
}

func (in *instruments) link(own, ofBatch string) {
	span, ok := in.spans.Load(own)
	if !ok || own == ofBatch {
		return
	}
	in.harmless(func() {
		traceID, _ := trace.TraceIDFromHex(ofBatch[3:35])
		spanID, _ := trace.SpanIDFromHex(ofBatch[36:52])
		first := trace.SpanContextConfig{TraceID: traceID, SpanID: spanID, TraceFlags: trace.FlagsSampled}
		span.(trace.Span).AddLink(trace.Link{SpanContext: trace.NewSpanContext(first)})
	})
}
