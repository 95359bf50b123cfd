package tenure_test

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"sync"
	"testing"
	"time"

	"tenure"
)

func TestWatchersWithinTheLimitAllWaitAtTheNode(t *testing.T) {
	const watchers = 800
	var waiting sync.Map
	held := start(t, &node{intercept: func(w http.ResponseWriter, r *http.Request) bool {
		var watch struct {
			Key    string
			WaitMs int `json:"wait_ms"`
		}
		if r.URL.Path != "/v1/holder" || json.Unmarshal(must(io.ReadAll(r.Body)), &watch) != nil {
			return false
		}
		if watch.WaitMs > 0 {
			waiting.Store(watch.Key, true)
			select {
			case <-time.After(time.Duration(watch.WaitMs) * time.Millisecond):
			case <-r.Context().Done():
			}
			waiting.Delete(watch.Key)
		}
		io.WriteString(w, `{"token":1,"at":{"now_ms":1}}`)
		return true
	}})
	client := clientOf(tenure.Config{DialTimeout: time.Minute}, held)
	defer client.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for key := range watchers {
		go func() {
			for range client.Holders(ctx, "s", strconv.Itoa(key)) {
			}
		}()
	}
	eventually(t, func() bool {
		count := 0
		for range waiting.Range {
			count++
		}
		return count == watchers
	})
}
