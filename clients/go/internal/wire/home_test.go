package wire

import (
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"
)

func TestTheAvoidanceBeginsShortAndDoublesWhileTheNodeKeepsFailing(t *testing.T) {
	for _, test := range []struct {
		cost, works time.Duration
		rests       []time.Duration
	}{
		{0, 0, []time.Duration{1, 2, 4, 8, 16, 30, 30}},
		{3, 0, []time.Duration{6, 12, 24, 30}},
		{1, 11, []time.Duration{2, 2, 2}},
	} {
		a, now := avoidance{}, time.Unix(1, 0)
		for _, rest := range test.rests {
			a.foundAt, now = now, now.Add((test.works+test.cost)*time.Second)
			leftAt := now
			for a.leave(test.cost*time.Second, now); !a.beginSearch(now); {
				now = now.Add(time.Second / 2)
			}
			equal(t, now.Sub(leftAt), rest*time.Second)
		}
	}
}

func TestANodeThatNamesNoLeaderGetsARetryOnlyBeforeItsOwnTimeout(t *testing.T) {
	for _, test := range []struct {
		named     string
		cost      time.Duration
		isRetried bool
	}{
		{"", 2 * time.Second, true},
		{"", 3 * time.Second, false},
		{"new:1", 3 * time.Second, true},
		{"old:1", 2 * time.Second, false},
	} {
		equal(t, visit{leader: "old:1", cost: test.cost}.hasLostLeader(test.named), test.isRetried)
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
