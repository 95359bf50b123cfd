package main

import (
	"encoding/json"
	"io"
	"net/http"
	"runtime"
	"time"

	"github.com/go-chi/chi/v5"
	"github.com/go-chi/chi/v5/middleware"

	"tenure/idempotency"
)

func withChi(once *idempotency.Middleware) http.Handler {
	send := func(w http.ResponseWriter, status int, body any) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		json.NewEncoder(w).Encode(body)
	}
	created := func(w http.ResponseWriter, r *http.Request) {
		send(w, http.StatusCreated, newReceipt(w, json.NewDecoder(r.Body).Decode))
	}
	hang := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	router := chi.NewRouter()
	router.Use(middleware.Recoverer)
	answers := map[string]http.HandlerFunc{
		"json":       created,
		"status":     func(w http.ResponseWriter, r *http.Request) { send(w, requestedStatus(w, r), struct{}{}) },
		"redirect":   func(w http.ResponseWriter, r *http.Request) { http.Redirect(w, r, location, http.StatusSeeOther) },
		"stream":     func(w http.ResponseWriter, _ *http.Request) { stream(w, chunks) },
		"large":      func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, large) },
		"slow":       func(w http.ResponseWriter, r *http.Request) { awaitGate(r); created(w, r) },
		"empty":      func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) },
		"file":       func(w http.ResponseWriter, r *http.Request) { http.ServeFile(w, r, sample) },
		"compressed": middleware.Compress(5)(http.HandlerFunc(sendText)).ServeHTTP,
		"error":      func(w http.ResponseWriter, r *http.Request) { http.Error(w, "failed", requestedStatus(w, r)) },
		"throw":      func(http.ResponseWriter, *http.Request) { panic("thrown") },
		"broken":     func(w http.ResponseWriter, _ *http.Request) { stream(w, chunks[:1]); panic("broken") },
		"twice": func(w http.ResponseWriter, r *http.Request) {
			created(w, r)
			runtime.Gosched()
			io.WriteString(w, "ok")
		},
		"late":    func(w http.ResponseWriter, r *http.Request) { created(w, r); panic("late") },
		"silent":  func(http.ResponseWriter, *http.Request) {},
		"timeout": middleware.Timeout(50 * time.Millisecond)(hang).ServeHTTP,
	}
	for name, answer := range answers {
		handle := func(w http.ResponseWriter, r *http.Request) { recordEffect(r); answer(w, r) }
		router.Post("/bare/"+name, handle)
		router.With(once.Wrap).Post("/once/"+name, handle)
	}
	return router
}

func sendText(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/plain")
	io.WriteString(w, text)
}
