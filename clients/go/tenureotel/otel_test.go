package tenureotel_test

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"tenure"
	"tenure/idempotency"
	"tenure/internal/dev"
	"tenure/tenureotel"
	"tenure/tenuretest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

type sdk struct {
	recorder *tracetest.SpanRecorder
	reader   *sdkmetric.ManualReader
	tracer   trace.Tracer
}

func instrument(t *testing.T, client *tenure.Client, includeKeys bool) sdk {
	recorder, reader := tracetest.NewSpanRecorder(), sdkmetric.NewManualReader()
	traces := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(recorder))
	meters := sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader))
	must(t, tenureotel.Instrument(client, tenureotel.Options{TracerProvider: traces, MeterProvider: meters, IncludeKeys: includeKeys}))
	return sdk{recorder, reader, traces.Tracer("test")}
}

func (s sdk) spans(name string) (found []sdktrace.ReadOnlySpan) {
	for _, span := range s.recorder.Ended() {
		if span.Name() == name {
			found = append(found, span)
		}
	}
	return found
}

func (s sdk) expectCalls(t *testing.T, want map[string]int64) {
	t.Helper()
	var data metricdata.ResourceMetrics
	must(t, s.reader.Collect(t.Context(), &data))
	got, metrics := map[string]int64{}, data.ScopeMetrics[0].Metrics
	for _, m := range metrics {
		sum, _ := m.Data.(metricdata.Sum[int64])
		for _, point := range sum.DataPoints {
			var values []string
			for _, label := range point.Attributes.ToSlice() {
				values = append(values, label.Value.String())
			}
			got[strings.Join(values, " ")] = point.Value
		}
	}
	if !maps.Equal(got, want) || len(metrics) != 3 {
		t.Fatalf("%d metrics, with the calls %v", len(metrics), got)
	}
}

// exportingNode starts a real node, because the test cluster exports no spans.
func exportingNode(t *testing.T, collector string) *tenure.Client {
	node := exec.Command(cmp.Or(os.Getenv("TENURE_BIN"), "tenure"), "dev", "--output=json", "--nodes=1", "--base-port=0")
	node.Env = append(os.Environ(), "TENURE_OTLP_ENDPOINT="+collector)
	stdout, err := node.StdoutPipe()
	must(t, errors.Join(err, node.Start()))
	t.Cleanup(func() { node.Process.Signal(os.Interrupt); node.Wait() })
	var cluster dev.Cluster
	line, _ := bufio.NewReader(stdout).ReadBytes('\n')
	must(t, json.Unmarshal(line, &cluster))
	client, err := tenure.NewClient(tenure.Config{Endpoints: cluster.Endpoints()})
	must(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

func TestOneTraceHasARequestItsWaitItsActionAndTheCommit(t *testing.T) {
	posts := make(chan []byte, 64)
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		posts <- body
	}))
	t.Cleanup(collector.Close)
	client := exportingNode(t, collector.URL)
	s := instrument(t, client, false)
	middleware, err := idempotency.New(client, "shop", func(*http.Request) string { return "user" }, idempotency.Options{})
	must(t, err)
	handler := middleware.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, query := s.tracer.Start(r.Context(), "query")
		defer query.End()
		w.WriteHeader(map[bool]int{true: 500, false: 201}[r.Header.Get("Idempotency-Key") == "bad"])
	}))
	ctx, server := s.tracer.Start(t.Context(), "POST")
	mux := http.NewServeMux()
	mux.Handle("POST /{cart}", handler)
	post := func(key string) {
		r := httptest.NewRequestWithContext(ctx, "POST", "/secret", nil)
		r.Header.Set("Idempotency-Key", key)
		mux.ServeHTTP(httptest.NewRecorder(), r)
	}
	post("k")
	id := func(name string) trace.SpanID { return s.spans(name)[0].SpanContext().SpanID() }
	request, acquire, traceID := id("tenure.request"), id("tenure.acquire"), server.SpanContext().TraceID()
	for name, parent := range map[string]trace.SpanID{"tenure.request": server.SpanContext().SpanID(), "tenure.acquire": request, "tenure.action": request, "query": id("tenure.action")} {
		if s.spans(name)[0].Parent().SpanID() != parent {
			t.Errorf("%s has another parent", name)
		}
	}
	// The acquire and the complete are the only sampled requests so far.
	var exported []byte
	for _, part := range [][]byte{traceID[:], acquire[:], request[:], []byte("commit")} {
		for !bytes.Contains(exported, part) {
			select {
			case body := <-posts:
				exported = append(exported, body...)
			case <-time.After(20 * time.Second):
				t.Fatalf("the node's spans lack %x", part)
			}
		}
	}
	for _, key := range []string{"k", "bad", "a b"} {
		post(key)
	}
	s.expectCalls(t, map[string]int64{
		"/{cart} request ran shop": 1, "/{cart} request replayed shop": 1, "/{cart} request failed shop": 1, "/{cart} request key_malformed shop": 1,
	})
}

func one(context.Context, *tenure.Lease) (int, error) { return 1, nil }

func TestOnceAndLockAreCountedByOutcome(t *testing.T) {
	client, ctx := tenuretest.Start(t).Client(), t.Context()
	s := instrument(t, client, true)
	for _, digit := range []string{"a", "a", "b"} {
		tenure.Once(ctx, client, "s", "a", one, tenure.WithFingerprint(strings.Repeat(digit, 16)))
	}
	tenure.Once(ctx, client, "s", "b", func(context.Context, *tenure.Lease) (int, error) { return 0, io.EOF })
	must(t, client.Lock(ctx, "s", "c", func(context.Context, *tenure.Lock) error {
		client.Lock(ctx, "s", "c", nil, tenure.WithWait(0))
		return nil
	}))
	s.expectCalls(t, map[string]int64{"once ran s": 1, "once replayed s": 1, "once key_reused s": 1, "once failed s": 1, "lock ran s": 1, "lock in_progress s": 1})
	if key := s.spans("tenure.once")[0].Attributes()[2]; key.Key != "tenure.key" || key.Value.String() != "a" {
		t.Fatal(key)
	}
}

func TestCallsShareABatchAndLinkToItsTrace(t *testing.T) {
	cluster := tenuretest.Start(t)
	client := cluster.Client()
	s := instrument(t, client, false)
	var calls sync.WaitGroup
	for key := range 200 {
		calls.Go(func() { ; tenure.Once(t.Context(), client, "s", key, one) })
	}
	calls.Wait()
	linked := map[trace.SpanID]bool{}
	for _, span := range s.spans("tenure.acquire") {
		for _, link := range span.Links() {
			linked[link.SpanContext.SpanID()] = true
		}
	}
	if len(linked) == 0 {
		t.Fatal("no call has a link")
	}
	for _, span := range s.spans("tenure.acquire") {
		delete(linked, span.SpanContext().SpanID())
	}
	if len(linked) > 0 {
		t.Fatalf("links lead to no acquire: %v", linked)
	}
}

type panicking struct{ sdktrace.SpanProcessor }

func TestABrokenSDKChangesNoCall(t *testing.T) {
	client := tenuretest.Start(t).Client()
	must(t, tenureotel.Instrument(client, tenureotel.Options{TracerProvider: sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(panicking{}))}))
	if result, err := tenure.Once(t.Context(), client, "s", "k", one); err != nil || result.Value != 1 {
		t.Fatal(result, err)
	}
}
