package tenure_test

import (
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"sync"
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
