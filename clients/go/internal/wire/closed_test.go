package wire

import (
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

func TestAProbeAfterCloseLeavesNoConnection(t *testing.T) {
	for _, it := range []struct {
		method   string
		isClosed bool
		want     int
	}{{"GET", false, 1}, {"POST", true, 1}, {"GET", true, 2}} {
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		opened := make(chan struct{}, 2)
		server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
			if state == http.StateNew {
				opened <- struct{}{}
			}
		}
		server.Start()
		t.Cleanup(server.Close)
		c, transport := New(Settings{}), &http.Transport{IdleConnTimeout: time.Minute}
		c.IsClosed.Store(it.isClosed)
		for range 2 {
			request, _ := http.NewRequestWithContext(t.Context(), it.method, server.URL, nil)
			if r := c.exchange(transport, Address{}, request); r.err != nil {
				t.Fatal(r.err)
			}
		}
		if len(opened) != it.want {
			t.Errorf("%+v: two requests took %d connections", it, len(opened))
		}
	}
}
