package wire

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"sync/atomic"
	"testing"
	"time"
)

func TestTheAvoidancesOfTheSharedTableOfHomeRules(t *testing.T) {
	text, err := os.ReadFile("../../../../crates/api/tests/home.json")
	equal(t, err, nil)
	var table struct {
		Avoidances []struct {
			Works time.Duration   `json:"works_ms"`
			Cost  time.Duration   `json:"cost_ms"`
			Rests []time.Duration `json:"rests_ms"`
		}
	}
	equal(t, json.Unmarshal(text, &table), nil)
	equal(t, len(table.Avoidances) > 0, true)
	for _, test := range table.Avoidances {
		a, now := avoidance{}, time.Unix(1, 0)
		for _, rest := range test.Rests {
			a.foundAt, now = now, now.Add((test.Works+test.Cost)*time.Millisecond)
			leftAt := now
			for a.leave(test.Cost*time.Millisecond, now); !a.beginSearch(now); {
				now = now.Add(time.Second / 2)
			}
			equal(t, now.Sub(leftAt), rest*time.Millisecond)
		}
	}
}

func TestARetrySkipsALeaderThatHasNotRespondedWhileHomeHeldTheRequest(t *testing.T) {
	for isCut, expected := range map[bool]string{true: "ap", false: "us"} {
		// Home holds the request until the client has had a response from each node that it can reach.
		heard := map[string]chan struct{}{"us": make(chan struct{}), "ap": make(chan struct{})}
		var endpoints []Address
		for _, region := range []string{"eu", "us", "ap"} {
			var questions atomic.Int64
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("X-Tenure-Region", region)
				w.Header().Set("X-Tenure-Leader", "us:1")
				switch {
				case region == "us" && isCut:
					<-t.Context().Done()
				case region == "eu" && r.Method == http.MethodPost:
					if <-heard["ap"]; !isCut {
						<-heard["us"]
					}
					http.Error(w, `{"outcome":"refused","code":"no_leader"}`, http.StatusServiceUnavailable)
					return
				case region != "eu" && r.URL.Path == "/livez" && questions.Add(1) == maxQuestions+1:
					close(heard[region])
				}
				io.WriteString(w, `{"cluster_id":"c","outcome":"released","detail":"`+region+`"}`)
			}))
			t.Cleanup(server.Close)
			endpoints = append(endpoints, Address{HostPort: server.Listener.Addr().String()})
		}
		c := New(Settings{Endpoints: endpoints, Region: "eu", DialTimeout: time.Minute})
		// On a busy machine, a search could miss the node.
		c.home.node = endpoints[0]
		close(c.home.searched)
		reply, failure := c.Do(t.Context(), &Call{Op: OpRelease, Timeout: 20 * time.Second, SendTimeout: 20 * time.Second})
		if failure != nil {
			t.Fatal(failure.Obstacle)
		}
		equal(t, reply.Detail, expected)
	}
}
