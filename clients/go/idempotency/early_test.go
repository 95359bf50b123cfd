package idempotency_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	"tenure/idempotency"
	"tenure/tenuretest"
)

func TestAPendingResponseFreesItsPlaceAndDelaysTheDrain(t *testing.T) {
	cluster := tenuretest.Start(t)
	client := cluster.Client()
	m := middleware(client, idempotency.Options{ReturnEarly: true, RunningLimit: 1})
	cluster.Inject(tenuretest.Refuse("no_leader"), tenuretest.On{Op: "complete", Key: "pending", Times: tenuretest.Always})
	for _, key := range []string{"pending", "next"} {
		w, r := httptest.NewRecorder(), httptest.NewRequest("POST", "/", nil)
		r.Header.Set("Idempotency-Key", key)
		m.Wrap(http.NotFoundHandler()).ServeHTTP(w, r)
		equal(t, w.Code, http.StatusNotFound)
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	equal(t, m.Drain(ended), context.Canceled)
	cluster.Heal()
	equal(t, m.Drain(t.Context()), nil)
	name := m.Name("ada", "pending")
	equal(t, must(client.Get(t.Context(), name.Scope, name.Key)).Complete, true)
}
