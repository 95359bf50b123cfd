package tenure_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"tenure"
)

// A failure is a response of the home node, as in home.json. With the code "hang", there is none.
type failure struct {
	Code, Leader string
	TimedOut     bool `json:"timed_out"`
}

// A regions has two nodes that are named like their regions.
type regions struct {
	client *tenure.Client

	mu       sync.Mutex
	leaders  map[string]string
	failures []failure // for the next commands at home
	sends    []string
	probes   int
}

func atHome(t *testing.T) *regions {
	w := &regions{leaders: map[string]string{"abroad": "old", "home": "old"}}
	nodes := []*node{start(t, w.node("abroad")), start(t, w.node("home"))}
	w.client = clientOf(tenure.Config{Region: "home", OnlyEndpoints: true, DialTimeout: time.Minute, SendTimeout: time.Minute, Timeout: time.Minute}, nodes...)
	// On a busy machine, the first search may miss the node.
	eventually(t, func() bool { return w.release(t) == "home" })
	return w
}

func (w *regions) node(region string) *node {
	return &node{region: region, intercept: func(response http.ResponseWriter, r *http.Request) bool {
		code := w.arrive(region, r, response.Header())
		switch {
		case code == "hang":
			io.ReadAll(r.Body)
			<-r.Context().Done()
		case code != "":
			outcome := map[string]string{"no_leader": "refused", "outcome_unknown": "unknown"}[code]
			http.Error(response, fmt.Sprintf(`{"code":%q,"outcome":%q}`, code, outcome), http.StatusServiceUnavailable)
		case r.URL.Path == "/v1/extend":
			io.WriteString(response, `{"outcome":"extended","token":7}`)
		default:
			return false
		}
		return true
	}}
}

func (w *regions) arrive(region string, r *http.Request, header http.Header) (code string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if r.URL.Path == "/livez" && region == "home" {
		w.probes++
	}
	var f failure
	if r.Method == http.MethodPost {
		if w.sends = append(w.sends, region); region == "home" && len(w.failures) > 0 {
			f, w.failures = w.failures[0], w.failures[1:]
			w.leaders[region] = f.Leader
		}
	}
	if f.Code == "hang" {
		w.leaders["abroad"] = f.Leader
	}
	if f.TimedOut {
		header.Set("X-Tenure-Timed-Out", "true")
	}
	if leader := w.leaders[region]; leader != "" {
		header.Set("X-Tenure-Leader", leader+":1")
	}
	return f.Code
}

func (w *regions) with(change func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	change()
}

func (w *regions) fail(failures ...failure) { w.with(func() { w.failures = failures }) }

// sendsOf returns where the sends of the call that has ended with err went.
func (w *regions) sendsOf(t *testing.T, err error) (sends string) {
	is(t, err, nil)
	w.with(func() { sends, w.sends = strings.Join(w.sends, ","), nil })
	return sends
}

func (w *regions) release(t *testing.T) string {
	return w.sendsOf(t, w.client.Release(ctx, "s", "k", 7))
}

// extend sends what a lease sends as its heartbeat.
func (w *regions) extend(t *testing.T) string {
	return w.sendsOf(t, errOf(w.client.Extend(ctx, "s", "k", 7, time.Hour)))
}

func TestTheCallsOfTheSharedTableOfHomeRules(t *testing.T) {
	t.Parallel()
	var table struct {
		Calls []struct {
			Name, Next string
			Failures   []failure
			Sends      []string
		}
	}
	is(t, json.Unmarshal(must(os.ReadFile("../../crates/api/tests/home.json")), &table), nil)
	equal(t, len(table.Calls) > 0, true)
	for _, test := range table.Calls {
		for command, send := range map[string]func(*regions, *testing.T) string{"release": (*regions).release, "extend": (*regions).extend} {
			t.Run(test.Name+"/"+command, func(t *testing.T) {
				w := atHome(t)
				w.fail(test.Failures...)
				equal(t, []string{send(w, t), send(w, t)}, []string{strings.Join(test.Sends, ","), test.Next})
			})
		}
	}
}

func TestARequestThatHangsAfterALeaderChangeIsResentButHomeStaysHome(t *testing.T) {
	t.Parallel()
	w, began := atHome(t), time.Now()
	w.fail(failure{Code: "hang", Leader: "new"})
	equal(t, strings.Count(w.release(t), ","), 1)
	equal(t, time.Since(began) > 1250*time.Millisecond, true)
	equal(t, w.release(t), "home")
}

func TestAHomeNodeThatIsCutOffIsUsedAgainOnceItNamesALeader(t *testing.T) {
	t.Parallel()
	w := atHome(t)
	w.fail(failure{Code: "no_leader"})
	equal(t, w.release(t), "home,abroad")
	w.with(func() { w.probes = 0 })
	// By the second search, the first has had its effect.
	eventually(t, func() (hasSearched bool) {
		equal(t, w.release(t), "abroad")
		w.with(func() { hasSearched = w.probes > 1 })
		return hasSearched
	})
	w.with(func() { w.leaders["home"] = "old" })
	eventually(t, func() bool { return w.release(t) == "home" })
}
