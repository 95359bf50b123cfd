package tenure_test

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tenure"
)

func TestEveryWaiterReachesItsQueueThroughBoundedConnections(t *testing.T) {
	const waiters, connections = 1100, 1024
	var mu sync.Mutex
	queued, open, most := map[string]bool{}, 0, 0
	held := start(t, &node{intercept: func(w http.ResponseWriter, r *http.Request) bool {
		var acquire struct {
			Key    string
			WaitMs int `json:"wait_ms"`
		}
		if r.URL.Path == "/v1/batch" {
			w.WriteHeader(http.StatusNotFound)
			return true
		}
		if r.URL.Path != "/v1/acquire" || json.Unmarshal(must(io.ReadAll(r.Body)), &acquire) != nil {
			return false
		}
		if acquire.WaitMs > 0 {
			mu.Lock()
			queued[acquire.Key], open, most = true, open+1, max(most, open+1)
			mu.Unlock()
			select {
			case <-time.After(time.Duration(acquire.WaitMs) * time.Millisecond):
			case <-r.Context().Done():
			}
			mu.Lock()
			open--
			mu.Unlock()
		}
		w.WriteHeader(http.StatusConflict)
		io.WriteString(w, `{"outcome":"refused","code":"in_progress"}`)
		return true
	}})
	client := clientOf(tenure.Config{DialTimeout: time.Minute}, held)
	defer client.Close()
	for key := range waiters {
		go client.Lock(ctx, "s", strconv.Itoa(key), nothing)
	}
	began := time.Now()
	eventually(t, func() bool { mu.Lock(); defer mu.Unlock(); return len(queued) == waiters })
	mu.Lock()
	defer mu.Unlock()
	// After a minute, the long waits would make room.
	if most > connections || time.Since(began) > 50*time.Second {
		t.Errorf("%d requests waited at a time, and the last began after %v", most, time.Since(began))
	}
}

// leaderName is not the address that the client uses, as behind a gateway. No client follows it.
const leaderName = "leader.invalid:1"

// waitingAt returns a node that holds each acquire until grant is closed.
func waitingAt(t *testing.T, grant <-chan struct{}, onProbe func(*http.Request)) *node {
	return start(t, &node{intercept: func(w http.ResponseWriter, r *http.Request) bool {
		w.Header().Set("X-Tenure-Leader", leaderName)
		switch r.URL.Path {
		case "/v1/batch":
			// The scripted node takes only batches of acquires. After this, each release is sent alone.
			http.Error(w, `{"outcome":"refused","code":"not_found"}`, http.StatusNotFound)
			return true
		case "/livez":
			onProbe(r)
		case "/v1/acquire":
			io.Copy(io.Discard, r.Body)
			select {
			case <-grant:
			case <-r.Context().Done():
			}
		}
		return false
	}})
}

func TestWaitersStayAtASlowLeaderAndShareTheirProbes(t *testing.T) {
	t.Parallel()
	var probes atomic.Int64
	grant, began := make(chan struct{}), time.Now()
	leader := waitingAt(t, grant, func(r *http.Request) {
		if probes.Add(1) == 3 {
			close(grant)
		}
		<-r.Context().Done()
	})
	follower := start(t, &node{intercept: func(w http.ResponseWriter, _ *http.Request) bool {
		w.Header().Set("X-Tenure-Leader", leaderName)
		return false
	}})
	client, done := clientOf(tenure.Config{OnlyEndpoints: true}, leader, follower), make(chan error)
	for key := range 5 {
		go func() { done <- client.Lock(ctx, "s", strconv.Itoa(key), nothing) }()
	}
	for range 5 {
		is(t, <-done, nil)
	}
	equal(t, follower.paths(), nil)
	if elapsed := time.Since(began); time.Duration(probes.Load())*time.Second > elapsed {
		t.Errorf("%d probes in %v", probes.Load(), elapsed)
	}
}

func TestAWaiterThatLeavesAFollowerSkipsTheFrozenNode(t *testing.T) {
	t.Parallel()
	var acquires atomic.Int64
	frozen := start(t, &node{intercept: func(_ http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path == "/v1/cluster" {
			return false
		}
		if io.Copy(io.Discard, r.Body); r.URL.Path == "/v1/acquire" {
			acquires.Add(1)
		}
		<-r.Context().Done()
		return true
	}})
	leaderless := start(t, refusing(503, `{"outcome":"refused","code":"no_leader"}`))
	limited, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	is(t, clientOf(tenure.Config{}, leaderless, frozen, start(t, &node{})).Lock(limited, "s", "k", nothing), nil)
	equal(t, acquires.Load(), 0)
}
