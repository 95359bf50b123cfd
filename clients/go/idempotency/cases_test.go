package idempotency_test

import (
	"cmp"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"testing"

	"tenure"
	"tenure/idempotency"
	"tenure/tenuretest"
)

type message struct {
	Method, Path string
	Keys         *[]string
	Account      json.RawMessage
	Status       int
	Headers      [][2]string
	Body         *string
	Bytes        []byte `json:"body_base64"`
	Without      []string
	Replayed     bool
	Anonymous    bool
	Problem      map[string]any
}

func (m *message) body(fallback string) string {
	if m.Body != nil {
		return *m.Body
	}
	return cmp.Or(string(m.Bytes), fallback)
}

func (m *message) request() *http.Request {
	r := httptest.NewRequest(cmp.Or(m.Method, "POST"), cmp.Or(m.Path, "/payments"), strings.NewReader(m.body("500")))
	r.Header["Idempotency-Key"] = *cmp.Or(m.Keys, &[]string{`"k"`})
	account := "ada"
	if m.Account != nil {
		account = ""
		must(0, json.Unmarshal(m.Account, &account))
	}
	if m.Anonymous {
		account = idempotency.Anonymous
	}
	r.Header.Set("Account", account)
	for _, field := range m.Headers {
		r.Header.Add(field[0], field[1])
	}
	r.Host = cmp.Or(r.Header.Get("Host"), r.Host)
	return r
}

func (m *message) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	for _, field := range m.Headers {
		w.Header().Add(field[0], field[1])
	}
	w.WriteHeader(m.Status)
	w.Write([]byte(m.body("")))
}

func (m *message) check(t *testing.T, got *httptest.ResponseRecorder) {
	t.Helper()
	for _, field := range m.Headers {
		equal(t, slices.Contains(got.Header().Values(field[0]), field[1]), true)
	}
	if m.Problem != nil {
		var problem map[string]any
		must(0, json.Unmarshal(got.Body.Bytes(), &problem))
		for name, want := range m.Problem {
			equal(t, problem[name], want)
		}
		equal[any](t, float64(got.Code), m.Problem["status"])
		return
	}
	equal(t, []any{got.Code, got.Body.String(), got.Header().Get("Idempotent-Replayed") == "true"}, []any{m.Status, m.body(""), m.Replayed})
	for _, name := range m.Without {
		equal(t, got.Header().Get(name), "")
	}
}

func TestTheCasesOfAllLanguages(t *testing.T) {
	var file struct {
		Cases []struct {
			Name     string
			Settings struct {
				Strict, Optional bool
				RequestLimit     int      `json:"request_limit"`
				ResponseLimit    int      `json:"response_limit"`
				AllowAnonymous   bool     `json:"allow_anonymous"`
				AnyHost          bool     `json:"any_host"`
				UnstoredHeaders  []string `json:"unstored_headers"`
			}
			Steps []struct {
				Request, Answer message
				Handler         *message
			}
		}
		Fingerprints []struct {
			ContentType       string `json:"content_type"`
			Body, Fingerprint string
		}
		Problems map[string]map[string]any
	}
	must(0, json.Unmarshal(must(os.ReadFile("../../../crates/idempotency/tests/cases.json")), &file))
	cluster := tenuretest.Start(t)
	client := cluster.Client()
	account := func(r *http.Request) string { return r.Header.Get("Account") }
	serve := func(m *idempotency.Middleware, request, handler *message) *httptest.ResponseRecorder {
		got, hasRun := httptest.NewRecorder(), false
		m.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			hasRun = true
			handler.ServeHTTP(w, r)
		})).ServeHTTP(got, request.request())
		equal(t, hasRun, handler != nil)
		return got
	}

	for i, c := range file.Cases {
		t.Run(c.Name, func(t *testing.T) {
			s := c.Settings
			options := idempotency.Options{Strict: s.Strict, Optional: s.Optional, RequestLimit: s.RequestLimit, ResponseLimit: s.ResponseLimit}
			options.AllowAnonymous, options.AnyHost, options.UnstoredHeaders = s.AllowAnonymous, s.AnyHost, s.UnstoredHeaders
			m := must(idempotency.New(client, tenure.KeyOf(i), account, options))
			for _, step := range c.Steps {
				step.Answer.check(t, serve(m, &step.Request, step.Handler))
			}
		})
	}

	m := must(idempotency.New(client, "shop", account, idempotency.Options{}))
	scope := m.Name("ada", "").Scope
	for i, f := range file.Fingerprints {
		key := tenure.KeyOf(i)
		serve(m, &message{Keys: &[]string{key}, Body: &f.Body, Headers: [][2]string{{"Content-Type", f.ContentType}}}, &message{Status: 200})
		equal(t, must(client.Get(t.Context(), scope, key)).Fingerprint, f.Fingerprint)
	}

	cluster.SetManual("shop.*")
	token := must(client.Acquire(t.Context(), scope, "k")).Token
	must(0, client.Abandon(t.Context(), scope, "k", token))
	(&message{Problem: file.Problems["expired"]}).check(t, serve(m, &message{}, nil))
	must(0, client.Complete(t.Context(), scope, "k", token, nil))
	(&message{Problem: file.Problems["done_without_result"]}).check(t, serve(m, &message{}, nil))
}
