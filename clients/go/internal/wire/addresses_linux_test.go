package wire

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// A member is one of the nodes behind a name. Linux has all of 127.0.0.0/8 on its loopback interface.
type member struct {
	*httptest.Server
	isFrozen atomic.Bool
	commands atomic.Int64
}

// behindName starts two nodes on one port, and returns a client that has only their name.
func behindName(t *testing.T, name string, isTLS bool) (*Cluster, []*member) {
	ips := []string{"127.0.0.1", "127.0.0.2"}
	var listeners []net.Listener
	var port string
	for len(listeners) == 0 {
		first, err := net.Listen("tcp", ips[0]+":0")
		equal(t, err, nil)
		_, port, _ = net.SplitHostPort(first.Addr().String())
		if second, err := net.Listen("tcp", ips[1]+":"+port); err == nil {
			listeners = []net.Listener{first, second}
		} else if first.Close(); !errors.Is(err, syscall.EADDRINUSE) {
			t.Fatal(err)
		}
	}
	members, roots := []*member{{}, {}}, x509.NewCertPool()
	for i, m := range members {
		handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if m.isFrozen.Load() {
				<-t.Context().Done()
			} else if r.Method == http.MethodPost {
				m.commands.Add(1)
			}
			io.WriteString(w, `{"cluster_id":"c","outcome":"released"}`)
		})
		m.Server = &httptest.Server{Listener: listeners[i], Config: &http.Server{Handler: handler, ErrorLog: log.New(io.Discard, "", 0)}}
		if t.Cleanup(m.Close); isTLS {
			m.StartTLS()
			roots.AddCert(m.Certificate())
		} else {
			m.Start()
		}
	}
	c := New(Settings{Endpoints: []Address{{name + ":" + port, isTLS}}, TLS: &tls.Config{RootCAs: roots}, DialTimeout: time.Hour})
	c.lookUpIPs = func(context.Context, string) ([]string, error) { return ips, nil }
	return c, members
}

// release cannot succeed by the timeout of a send.
func release(t *testing.T, c *Cluster, timeout time.Duration) *Failure {
	_, failure := c.Do(t.Context(), &Call{Op: OpRelease, Command: Command{Name: &Name{"s", "k"}}, Timeout: timeout, SendTimeout: time.Hour})
	return failure
}

func TestANameWhoseFirstAddressIsSilent(t *testing.T) {
	t.Parallel()
	for _, isTLS := range []bool{false, true} {
		c, members := behindName(t, "example.com", isTLS)
		members[0].isFrozen.Store(true)
		equal(t, release(t, c, time.Minute), nil)
		equal(t, members[1].commands.Load(), 1)
	}
}

func TestANameWhoseAddressInUseGoesSilent(t *testing.T) {
	t.Parallel()
	c, members := behindName(t, "example.com", true)
	equal(t, release(t, c, time.Minute), nil)
	// On a busy machine, the second address may have won.
	members[members[1].commands.Load()].isFrozen.Store(true)
	equal(t, release(t, c, time.Minute), nil)
	equal(t, []int64{members[0].commands.Load(), members[1].commands.Load()}, []int64{1, 1})
}

func TestANameWhoseFirstAddressRefusesConnections(t *testing.T) {
	t.Parallel()
	c, members := behindName(t, "example.com", false)
	members[0].Close()
	equal(t, release(t, c, time.Minute), nil)
}

func TestACertificateWithOnlyTheIPAddressIsRefused(t *testing.T) {
	t.Parallel()
	// The certificate of httptest has example.com and 127.0.0.1.
	c, _ := behindName(t, "tenure.test", true)
	_, err := c.open(t.Context(), peer{c.Endpoints[0], "127.0.0.1"})
	equal(t, err != nil && strings.Contains(err.Error(), "not tenure.test"), true)
}
