package wire

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"
)

// A frozen node still accepts connections, so net.Dialer would choose the same address of a name every
// time. The client therefore resolves names itself, unless the program has supplied a dialer.

func lookUpIPs(ctx context.Context, host string) (ips []string, err error) {
	found, err := net.DefaultResolver.LookupIPAddr(ctx, host)
	for _, ip := range found {
		ips = append(ips, ip.String())
	}
	return ips, err
}

// dial connects to a node at any of its addresses.
func (c *Cluster) dial(ctx context.Context, node Address) (*conn, error) {
	opened, err := c.dialAny(ctx, node)
	// The calls may all have ended by now, and then none of them would leave the node.
	if err != nil && ctx.Err() == nil {
		c.route.leave(node)
		c.home.leave(node)
	}
	return opened, err
}

func (c *Cluster) dialAny(ctx context.Context, node Address) (*conn, error) {
	host, _, _ := net.SplitHostPort(node.HostPort)
	ips := []string{""}
	if _, err := netip.ParseAddr(host); err != nil && c.Dial == nil {
		brief, cancel := context.WithTimeout(ctx, c.DialTimeout)
		defer cancel()
		if ips, err = c.lookUpIPs(brief, host); err != nil {
			return nil, &dialError{error: err}
		}
		ips = c.monitor.ordered(node, ips)
	}
	if len(ips) == 1 && len(c.Endpoints) == 1 && c.Region == "" {
		ips = slices.Repeat(ips, 3) // a load balancer may choose another node each time
	}
	return c.race(ctx, node, ips)
}

// race dials the addresses in order. A slow dial goes on while the next one begins, and the first
// connection wins.
func (c *Cluster) race(ctx context.Context, node Address, ips []string) (*conn, error) {
	type dialled struct {
		to   peer
		conn *conn
		err  error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended, over := make(chan dialled), make(chan struct{})
	defer close(over)
	var newest peer
	var failure error
	for running, isNextDue := 0, true; ; {
		if isNextDue && len(ips) > 0 {
			newest, ips, running = peer{node, ips[0]}, ips[1:], running+1
			go func(to peer) {
				opened, err := c.open(ctx, to)
				select {
				case ended <- dialled{to, opened, err}:
				case <-over:
					if err == nil {
						opened.Close()
					}
				}
			}(newest)
		}
		if running == 0 {
			return nil, failure
		}
		var slow <-chan time.Time
		if len(ips) > 0 {
			slow = time.After(c.monitor.headStart(node))
		}
		select {
		case <-slow:
			c.monitor.demote(newest)
			isNextDue = true
		case d := <-ended:
			if d.err == nil {
				return d.conn, nil
			}
			c.monitor.demote(d.to)
			running--
			// What a server has said, such as a refusal of the credential, is the better explanation.
			if isNextDue = isUnreachable(d.err); failure == nil || !isNextDue {
				failure = d.err
			}
		}
	}
}

// isUnreachable reports whether a dial has failed without a response.
func isUnreachable(err error) bool {
	cause := err.(*dialError).error
	var failed *net.OpError
	return errors.As(cause, &failed) && failed.Op == "dial" ||
		errors.Is(cause, os.ErrDeadlineExceeded) || errors.Is(cause, context.DeadlineExceeded)
}
