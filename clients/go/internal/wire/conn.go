package wire

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// maxPinned bounds the transports for names whose addresses keep changing.
const maxPinned = 64

// A conn is a connection to a node of the cluster.
type conn struct {
	net.Conn
	link link // guarded by the mutex of the monitor
	// resets is set while the unanswered request has only acquires. After an ordinary close, the kernel
	// would still deliver them when the network heals. A late complete, however, must arrive.
	resets atomic.Bool
}

func (c *conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.resets.Store(false)
	}
	return n, err
}

func (c *conn) Close() error {
	raw := c.Conn
	if secured, ok := raw.(*tls.Conn); ok {
		raw = secured.NetConn()
	}
	if tcp, ok := raw.(interface{ SetLinger(int) error }); ok && c.resets.Load() && tcp.SetLinger(0) == nil {
		return raw.Close()
	}
	return c.Conn.Close()
}

// newTransport returns a pool of up to limit connections per address.
func newTransport(limit int, dial func(context.Context, Address) (*conn, error)) *http.Transport {
	dialer := func(isTLS bool) func(context.Context, string, string) (net.Conn, error) {
		return func(ctx context.Context, _, address string) (net.Conn, error) {
			opened, err := dial(ctx, Address{address, isTLS})
			if err != nil {
				return nil, err
			}
			return opened, nil
		}
	}
	return &http.Transport{
		DialContext:         dialer(false),
		DialTLSContext:      dialer(true),
		MaxConnsPerHost:     limit,
		MaxIdleConnsPerHost: limit,
		IdleConnTimeout:     30 * time.Second,
		DisableCompression:  true,
		// Go sends the head and a longer body in separate writes.
		WriteBufferSize: 32 << 10,
	}
}

// pinned has a transport for the questions to each peer. On the calls' transport, a question that waits
// for a connection could take the only one that works, and close it at its timeout.
type pinned struct {
	mu         sync.Mutex
	transports map[peer]*http.Transport
}

func (c *Cluster) transportTo(to peer) *http.Transport {
	c.pinned.mu.Lock()
	defer c.pinned.mu.Unlock()
	if c.pinned.transports[to] == nil {
		if len(c.pinned.transports) >= maxPinned {
			c.pinned.closeIdle()
		}
		c.pinned.transports[to] = newTransport(maxQuestions, func(ctx context.Context, _ Address) (*conn, error) { return c.open(ctx, to) })
	}
	return c.pinned.transports[to]
}

func (p *pinned) closeIdle() {
	for _, transport := range p.transports {
		transport.CloseIdleConnections()
	}
	clear(p.transports)
}

// CloseIdleConnections closes the connections that carry no request.
func (c *Cluster) CloseIdleConnections() {
	c.transport.CloseIdleConnections()
	c.pinned.mu.Lock()
	defer c.pinned.mu.Unlock()
	c.pinned.closeIdle()
}

// closeIdleIfClosed follows a request. One that begins after the shutdown makes the transport pool its
// connections again.
func (c *Cluster) closeIdleIfClosed(transport *http.Transport) {
	if c.IsClosed.Load() {
		transport.CloseIdleConnections()
	}
}
