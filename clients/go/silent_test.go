package tenure_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"tenure"
)

// A trio is three scripted nodes that name the same leader. Clients begin with the first node.
type trio struct {
	nodes                       []*node
	leader                      atomic.Pointer[string]
	isFirstFrozen               atomic.Bool
	commands, questions, hellos atomic.Int64
	releases                    atomic.Int64 // among the commands
	// onCommand runs before a node that is not frozen responds to a command.
	onCommand func()
}

func startTrio(t *testing.T, leader int) *trio {
	c := &trio{onCommand: func() {}}
	for i := range 3 {
		c.nodes = append(c.nodes, start(t, &node{intercept: func(w http.ResponseWriter, r *http.Request) bool {
			switch r.URL.Path {
			case "/livez":
				c.questions.Add(1)
			case "/v1/cluster":
				c.hellos.Add(1)
			case "/v1/release":
				c.commands.Add(1)
				c.releases.Add(1)
			default:
				c.commands.Add(1)
			}
			if i == 0 && c.isFirstFrozen.Load() {
				<-t.Context().Done()
				return true
			}
			if r.Method == "POST" {
				c.onCommand()
			}
			w.Header().Set("X-Tenure-Leader", *c.leader.Load())
			return false
		}}))
	}
	c.elect(leader)
	return c
}

func (c *trio) elect(leader int) {
	name := c.nodes[leader].Listener.Addr().String()
	c.leader.Store(&name)
}

// patient has no timeout by which a call could leave a node and succeed.
var patient = tenure.Config{OnlyEndpoints: true, Timeout: time.Minute, SendTimeout: time.Hour, DialTimeout: time.Hour}

// connect returns a client that has a connection to the first node.
func (c *trio) connect(t *testing.T) (client *tenure.Client) {
	// On a busy machine, a client may leave the first node for its slow dial.
	eventually(t, func() bool {
		client = clientOf(patient, c.nodes...)
		must(client.Acquire(ctx, "s", "first"))
		return len(c.nodes[0].paths()) > 0
	})
	c.commands.Store(0)
	c.questions.Store(0)
	return client
}

// acquireSoon starts the acquire of a lease, and waits until its client has asked this many questions.
func (c *trio) acquireSoon(t *testing.T, client *tenure.Client, questions int64) <-chan error {
	done := make(chan error, 1)
	go func() { done <- leaseAndKeep(client) }()
	eventually(t, func() bool { return c.questions.Load() >= questions })
	return done
}

// leaseAndKeep sends only an acquire. Its lease is too long to need a heartbeat.
func leaseAndKeep(client *tenure.Client, opts ...tenure.Option) error {
	lease, err := client.Lease(ctx, "s", "k", append(opts, tenure.WithLease(time.Hour))...)
	if err == nil {
		lease.Keep()
		lease.Close()
	}
	return err
}

func TestACallStaysAtASilentLeaderUntilItIsReplaced(t *testing.T) {
	t.Parallel()
	c := startTrio(t, 0)
	client := c.connect(t)
	c.isFirstFrozen.Store(true)
	done := c.acquireSoon(t, client, 10)
	equal(t, c.commands.Load(), 1)
	c.elect(1)
	is(t, <-done, nil)
	equal(t, c.commands.Load(), 2)
}

func TestACallLeavesASilentFollower(t *testing.T) {
	t.Parallel()
	c := startTrio(t, 1)
	client := c.connect(t)
	c.isFirstFrozen.Store(true)
	is(t, leaseAndKeep(client), nil)
	equal(t, c.commands.Load(), 2)
}

func TestAnAcquireThatIsNeverWithdrawnIsNotResentEarly(t *testing.T) {
	t.Parallel()
	for name, acquire := range map[string]func(*tenure.Client) error{
		"low-level": func(client *tenure.Client) error { return errOf(client.Acquire(ctx, "s", "k")) },
		"supplied":  func(client *tenure.Client) error { return leaseAndKeep(client, tenure.WithAttempt("mine")) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, synced, done := startTrio(t, 0), make(chan struct{}), make(chan error, 2)
			client := c.connect(t)
			c.onCommand = func() { <-synced }
			go func() { done <- acquire(client) }()
			eventually(t, func() bool { return c.commands.Load() >= 1 })
			// A later release is resent to the new leader, so the acquire has had its reason too.
			go func() { done <- client.Release(ctx, "s", "other", 1) }()
			eventually(t, func() bool { return c.releases.Load() >= 1 })
			c.elect(1)
			eventually(t, func() bool { return c.releases.Load() >= 2 })
			close(synced)
			is(t, errors.Join(<-done, <-done), nil)
			equal(t, c.commands.Load()-c.releases.Load(), 1)
		})
	}
}

func TestASlowClusterGetsNoSecondWrite(t *testing.T) {
	t.Parallel()
	c, synced := startTrio(t, 1), make(chan struct{})
	client := c.connect(t)
	c.onCommand = func() { <-synced }
	done := c.acquireSoon(t, client, 20)
	close(synced)
	is(t, <-done, nil)
	equal(t, c.commands.Load(), 1)
}

func TestANewClientLeavesASilentFirstEndpoint(t *testing.T) {
	t.Parallel()
	for leader := range 2 {
		c := startTrio(t, leader)
		c.isFirstFrozen.Store(true)
		is(t, errOf(clientOf(patient, c.nodes...).Acquire(ctx, "s", "k")), nil)
		equal(t, c.commands.Load(), 1)
	}
}

func TestPromptResponsesCauseNoExtraRequest(t *testing.T) {
	t.Parallel()
	// On a busy machine, a response may not be prompt.
	eventually(t, func() bool {
		c := startTrio(t, 0)
		client, calls := clientOf(patient, c.nodes...), int64(0)
		for began := time.Now(); time.Since(began) < 300*time.Millisecond; calls++ {
			must(client.Acquire(ctx, "s", "k"))
		}
		return c.questions.Load() == 0 && c.hellos.Load() == 1 && c.commands.Load() == calls
	})
}

func TestASuppliedDialerGetsTheNamesAndTheQuestions(t *testing.T) {
	t.Parallel()
	c, config := startTrio(t, 1), patient
	c.isFirstFrozen.Store(true)
	config.Endpoints = []string{"a.invalid:1", "b.invalid:1"}
	config.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		n := c.nodes[slices.Index(config.Endpoints, address)]
		conn, err := new(net.Dialer).DialContext(ctx, network, n.Listener.Addr().String())
		return struct{ net.Conn }{conn}, err
	}
	is(t, errOf(clientOf(config).Acquire(ctx, "s", "k")), nil)
	equal(t, c.nodes[1].paths(), []string{"/v1/acquire"})
}

func TestOnlyAConnectionWithAcquiresIsReset(t *testing.T) {
	t.Parallel()
	for _, isTLS := range []bool{false, true} {
		arrived, ended := make(chan struct{}), make(chan error)
		server, config := httptest.NewUnstartedServer(&node{intercept: func(w http.ResponseWriter, r *http.Request) bool {
			if r.Method != "POST" {
				return false
			}
			io.Copy(io.Discard, r.Body)
			conn, _, _ := http.NewResponseController(w).Hijack()
			defer conn.Close()
			arrived <- struct{}{}
			ended <- errOf(conn.Read(make([]byte, 1)))
			return true
		}}), patient
		if t.Cleanup(server.Close); isTLS {
			server.StartTLS()
			config.TLS = &tls.Config{RootCAs: server.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs}
		} else {
			server.Start()
		}
		config.Endpoints = []string{server.URL}
		client := clientOf(config)
		endOf := func(call func(context.Context)) error {
			cancelled, cancel := context.WithCancel(ctx)
			go call(cancelled)
			<-arrived
			cancel()
			return <-ended
		}
		is(t, endOf(func(ctx context.Context) { client.Acquire(ctx, "s", "k", tenure.WithAttempt("mine")) }), syscall.ECONNRESET)
		is(t, endOf(func(ctx context.Context) { client.Complete(ctx, "s", "k", 1, nil) }), io.EOF)
	}
}

// inDoubt returns a node that loses its first acquire, and answers the other commands as given.
func inDoubt(t *testing.T, refusals map[string]string) (n *node, withdrawals *atomic.Int64) {
	var isLost atomic.Bool
	withdrawals = new(atomic.Int64)
	return start(t, &node{intercept: func(w http.ResponseWriter, r *http.Request) bool {
		switch path := r.URL.Path; {
		case path == "/v1/acquire" && !isLost.Swap(true):
			http.Error(w, "", http.StatusBadGateway)
		case refusals[path] != "":
			http.Error(w, `{"outcome":"refused","code":"`+refusals[path]+`"}`, http.StatusConflict)
		case path == "/v1/abandon":
			io.WriteString(w, `{"outcome":"abandoned"}`)
		default:
			if path == "/v1/withdraw" {
				withdrawals.Add(1)
			}
			return false
		}
		return true
	}}), withdrawals
}

func TestAnAttemptInDoubtIsWithdrawnOnlyAfterAConfirmedEnding(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		option      tenure.Option
		refusals    map[string]string
		isWithdrawn bool
	}{
		"released":        {tenure.WithOnError(tenure.Release), nil, true},
		"abandoned":       {tenure.WithOnError(tenure.Abandon), nil, true},
		"kept":            {tenure.WithOnError(tenure.Keep), nil, false},
		"refused abandon": {tenure.WithOnError(tenure.Abandon), map[string]string{"/v1/abandon": "storage_full"}, false},
		"refused release": {tenure.WithOnError(tenure.Release), map[string]string{"/v1/release": "storage_full"}, false},
		"supplied":        {tenure.WithAttempt("mine"), nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			n, withdrawals := inDoubt(t, test.refusals)
			client := clientOf(tenure.Config{CloseTimeout: time.Minute}, n)
			must(client.Lease(ctx, "s", "k", test.option)).Close()
			is(t, client.Close(), nil)
			equal(t, withdrawals.Load() > 0, test.isWithdrawn)
		})
	}
}

func TestAWithdrawalAfterCloseLeavesNoConnection(t *testing.T) {
	t.Parallel()
	n, withdrawals := inDoubt(t, nil)
	var open atomic.Int64
	config := tenure.Config{SendTimeout: time.Second, CloseTimeout: time.Minute}
	config.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		open.Add(1)
		return closeObserver{conn, sync.OnceFunc(func() { open.Add(-1) })}, nil
	}
	client := clientOf(config, n)
	must(client.Lease(ctx, "s", "k")).Close()
	is(t, client.Close(), nil)
	eventually(t, func() bool { return withdrawals.Load() >= 2 })
	withdrawnAt := time.Now()
	eventually(t, func() bool { return open.Load() == 0 })
	if time.Since(withdrawnAt) > 25*time.Second {
		t.Error("only the idle timeout of 30 s has closed the connection")
	}
}

type closeObserver struct {
	net.Conn
	onClose func()
}

func (c closeObserver) Close() error {
	c.onClose()
	return c.Conn.Close()
}

func TestAResendThatFindsAHolderReportsItUnlessTheAttemptIsSupplied(t *testing.T) {
	t.Parallel()
	for _, opts := range [][]tenure.Option{nil, {tenure.WithAttempt("mine")}} {
		n, withdrawals := inDoubt(t, map[string]string{"/v1/acquire": "in_progress"})
		client := clientOf(tenure.Config{CloseTimeout: time.Minute}, n)
		_, err := tenure.Once(ctx, client, "s", "k", returns(1), opts...)
		is(t, err, tenure.ErrInProgress)
		is(t, client.Close(), nil)
		equal(t, []bool{errors.Is(err, tenure.ErrUnknown), withdrawals.Load() > 0}, []bool{opts != nil, opts == nil})
	}
}
