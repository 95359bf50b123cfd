// The application of ../../README.md, in echo, gin or chi.
package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"syscall"
	"time"

	"tenure"
	"tenure/idempotency"
)

const location = "/orders/7"

var (
	large  = strings.Repeat("x", 800_000)
	chunks = []string{"a", "b", "c"}
	sample = filepath.Join(os.Getenv("EFFECTS"), "file.txt")
	text   = strings.Repeat("x", 10_000)
)

func main() {
	apps := map[string]func(*idempotency.Middleware) http.Handler{"echo": withEcho, "gin": withGin, "chi": withChi}
	if len(os.Args) != 2 || apps[os.Args[1]] == nil {
		log.Fatal("usage: app echo|gin|chi")
	}
	client := must(tenure.NewClient(tenure.Config{}))
	once := must(idempotency.New(client, "shop", func(*http.Request) string { return "ada" }, idempotency.Options{}))
	stopping, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	server := &http.Server{Handler: apps[os.Args[1]](once)}
	go server.Serve(must(net.Listen("tcp", "127.0.0.1:"+os.Getenv("PORT"))))

	<-stopping.Done()
	server.Shutdown(context.Background())
	once.Drain(context.Background())
	client.Close()
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func effectsOf(r *http.Request) string {
	return filepath.Join(os.Getenv("EFFECTS"), filepath.Base(r.Header.Get("Idempotency-Key")))
}

// tookOver avoids MayHaveRun, after which every error would abandon the lease.
func tookOver(lease *tenure.Lease) bool {
	return reflect.Indirect(reflect.Indirect(reflect.ValueOf(lease)).FieldByName("grant")).FieldByName("TookOver").Len() > 0
}

func recordEffect(r *http.Request) {
	line := "ran"
	if lease := idempotency.LeaseFrom(r.Context()); lease != nil && tookOver(lease) {
		line = "told"
	}
	file := must(os.OpenFile(effectsOf(r), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600))
	defer file.Close()
	must(fmt.Fprintln(file, line))
	if r.URL.Query().Has("gated") {
		awaitGate(r)
	}
}

func awaitGate(r *http.Request) {
	for range time.Tick(10 * time.Millisecond) {
		if _, err := os.Stat(effectsOf(r) + ".go"); err == nil {
			break
		}
	}
}

// requestedStatus also sets the Retry-After that the query asks for.
func requestedStatus(w http.ResponseWriter, r *http.Request) int {
	if after := r.URL.Query().Get("after"); after != "" {
		w.Header().Set("Retry-After", after)
	}
	return must(strconv.Atoi(r.URL.Query().Get("code")))
}

func stream(w http.ResponseWriter, chunks []string) {
	for _, chunk := range chunks {
		fmt.Fprint(w, chunk)
		w.(http.Flusher).Flush()
	}
}

type receipt struct {
	Version string         `json:"version"`
	Order   map[string]any `json:"order"`
}

// newReceipt parses the order with the framework's parser, and sets Location.
func newReceipt(w http.ResponseWriter, parse func(any) error) receipt {
	r := receipt{Version: os.Getenv("VERSION")}
	must(0, parse(&r.Order))
	w.Header().Set("Location", location)
	return r
}
