package idempotency_test

import (
	"context"
	"fmt"
	"net/http"
	"testing"

	"tenure"
	"tenure/idempotency"
	"tenure/tenuretest"
)

func TestAResponseThatHidesAnErrorIsNotReplayed(t *testing.T) {
	client := tenuretest.Start(t).Client()
	must(client.Acquire(t.Context(), "busy", "k"))
	meetBusy := func(ctx context.Context) { client.Lease(ctx, "busy", "k") }
	for name, test := range map[string]struct {
		handle   http.HandlerFunc
		isStored bool
	}{
		"an error in the body": {func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "half"); http.Error(w, "no", 500) }, false},
		"an error after a whole body": {func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "4")
			fmt.Fprint(w, "paid")
			http.Error(w, "no", 500)
		}, true},
		"a second success": {func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "paid"); w.WriteHeader(201) }, true},
		"a panic as a success": {func(w http.ResponseWriter, _ *http.Request) {
			defer func() { fmt.Fprint(w, recover()) }()
			panic("broken")
		}, false},
		"a busy record as 409":     {func(w http.ResponseWriter, r *http.Request) { meetBusy(r.Context()); w.WriteHeader(409) }, false},
		"a busy record is skipped": {func(w http.ResponseWriter, r *http.Request) { meetBusy(r.Context()); w.WriteHeader(201) }, true},
		"the handler's own 409":    {func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(409) }, true},
	} {
		t.Run(name, func(t *testing.T) {
			var leases []*tenure.Lease
			server := listen(t, middleware(client, idempotency.Options{}).Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				leases = append(leases, idempotency.LeaseFrom(r.Context()))
				test.handle(w, r)
			})))
			post(server, "")
			equal(t, post(server, "").Header.Get("Idempotent-Replayed") == "true", test.isStored)
			equal(t, leases[len(leases)-1].MayHaveRun(), !test.isStored)
		})
	}
}
