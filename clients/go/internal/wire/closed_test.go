package wire

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"
)

func TestAfterCloseOnlyHeartbeatsKeepTheirConnection(t *testing.T) {
	for _, it := range []struct {
		op       string
		isClosed bool
		want     int32
	}{
		{"probe", false, 1}, {OpRelease, false, 1}, {OpExtend, true, 1},
		{"probe", true, 2}, {OpRelease, true, 2}, {OpComplete, true, 2}, {OpWithdraw, true, 2},
	} {
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			io.WriteString(w, `{"cluster_id": "test", "outcome": "done"}`)
		}))
		var opened atomic.Int32
		server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
			if state == http.StateNew {
				opened.Add(1)
			}
		}
		server.Start()
		t.Cleanup(server.Close)
		node := Address{HostPort: server.Listener.Addr().String()}
		c := New(Settings{Endpoints: []Address{node}, DialTimeout: time.Minute})
		// With a single endpoint, further dials would race a slow one.
		c.Endpoints = append(c.Endpoints, node)
		c.IsClosed.Store(it.isClosed)
		for range 2 {
			if it.op == "probe" {
				equal(t, c.probe(t.Context(), node, time.Minute).err, nil)
				continue
			}
			_, failure := c.Do(t.Context(), &Call{Op: it.op, Timeout: time.Minute, SendTimeout: silence, NoEarlyResend: true})
			equal(t, failure, nil)
		}
		if opened.Load() != it.want {
			t.Errorf("%+v: two requests took %d connections", it, opened.Load())
		}
	}
}
