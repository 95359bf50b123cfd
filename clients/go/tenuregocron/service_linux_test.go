package tenuregocron_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"

	"tenure"
	"tenure/idempotency"
	"tenure/internal/dev"
	"tenure/tenuregocron"
)

const (
	serviceLease = 3 * time.Second
	tickGap      = 600 * time.Millisecond // of a job that is due each second
)

// An effect is a line that an instance of the service prints.
type effect struct {
	Key        string // of a payment; or "tick"
	Token      uint64
	MayHaveRun bool
	Asked, At  time.Time // of a tick: before its lock was asked for, and while it was held
	Address    string    // only in the first line
	instance   int
}

// A timedLocker knows when its last lock was asked for. A gap counts from no earlier than that,
// however late the job begins.
type timedLocker struct {
	*tenuregocron.Locker
	asked atomic.Pointer[time.Time]
}

func (l *timedLocker) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	asked := time.Now()
	lock, err := l.Locker.Lock(ctx, job)
	if err == nil {
		l.asked.Store(&asked)
	}
	return lock, err
}

// serve is one instance of the service: a payment handler and a job. It ends with its input. The
// actions whose key is in HANG never return after their effect.
func serve() {
	var printing sync.Mutex
	emit := func(e effect) {
		printing.Lock()
		defer printing.Unlock()
		json.NewEncoder(os.Stdout).Encode(e)
	}
	act := func(lease *tenure.Lease, asked time.Time) {
		emit(effect{Key: lease.Name().Key, Token: lease.Token(), MayHaveRun: lease.MayHaveRun(), Asked: asked, At: time.Now()})
		if slices.Contains(strings.Fields(os.Getenv("HANG")), lease.Name().Key) {
			select {}
		}
	}
	client := must(tenure.NewClient(tenure.Config{}))
	locker := &timedLocker{Locker: must(tenuregocron.NewLocker(client, "cron", tickGap, tenuregocron.WithLease(serviceLease)))}
	scheduler := must(gocron.NewScheduler(gocron.WithDistributedLocker(locker)))
	tick := gocron.NewTask(func() { act(locker.Lease("tick"), *locker.asked.Load()) })
	must(scheduler.NewJob(gocron.CronJob("* * * * * *", true), tick, gocron.WithName("tick")))
	scheduler.Start()

	anyone := func(*http.Request) string { return "ada" }
	middleware := must(idempotency.New(client, "shop", anyone, idempotency.Options{Lease: serviceLease, Wait: time.Second}))
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	go http.Serve(listener, middleware.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		lease := idempotency.LeaseFrom(r.Context())
		act(lease, time.Time{})
		fmt.Fprint(w, lease.Token())
	})))
	emit(effect{Address: listener.Addr().String()})
	io.Copy(io.Discard, os.Stdin)
}

// A service is the instances, and the effects that they have had.
type service struct {
	t         *testing.T
	ctx       context.Context
	addresses []string
	processes []*exec.Cmd

	mu      sync.Mutex
	effects map[string][]effect
	changed chan struct{}
}

func (s *service) start(endpoints []string, hang string) {
	process := exec.Command(os.Args[0])
	process.Env = []string{"INSTANCE=1", "GORACE=halt_on_error=1", "HANG=" + hang, "TENURE_ENDPOINTS=" + strings.Join(endpoints, ",")}
	process.Stderr = os.Stderr
	must(process.StdinPipe())
	lines := bufio.NewScanner(must(process.StdoutPipe()))
	must(0, process.Start())
	s.t.Cleanup(func() {
		process.Process.Kill()
		process.Wait()
	})
	instance, address := len(s.processes), make(chan string, 1)
	go func() {
		defer close(address)
		for lines.Scan() {
			e := effect{instance: instance}
			if must(0, json.Unmarshal(lines.Bytes(), &e)); e.Address != "" {
				address <- e.Address
				continue
			}
			s.mu.Lock()
			s.effects[e.Key] = append(s.effects[e.Key], e)
			close(s.changed)
			s.changed = make(chan struct{})
			s.mu.Unlock()
		}
	}()
	s.processes, s.addresses = append(s.processes, process), append(s.addresses, <-address)
}

// await waits for an effect with this key that passes the test, and returns all with the key.
func (s *service) await(key string, test func(effect) bool) []effect {
	s.t.Helper()
	for {
		s.mu.Lock()
		effects, changed := slices.Clone(s.effects[key]), s.changed
		s.mu.Unlock()
		if slices.ContainsFunc(effects, test) {
			slices.SortFunc(effects, func(a, b effect) int { return int(a.Token) - int(b.Token) })
			return effects
		}
		select {
		case <-changed:
		case <-s.ctx.Done():
			s.t.Fatalf("the awaited effect of %s has not come, only %+v", key, effects)
		}
	}
}

// pay sends a request until it has a response, as a client does, and returns its body.
func (s *service) pay(key string, instance int) string {
	for ; s.ctx.Err() == nil; instance = (instance + 1) % 3 {
		request := must(http.NewRequestWithContext(s.ctx, "POST", "http://"+s.addresses[instance], strings.NewReader("500")))
		request.Header.Set("Idempotency-Key", key)
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			continue
		}
		body, err := io.ReadAll(response.Body)
		response.Body.Close()
		if err == nil && response.StatusCode == http.StatusOK && response.Header.Get("Idempotency-Recorded") == "" {
			return string(body)
		}
	}
	return "no response"
}

func leaderOf(t *testing.T, cluster *dev.Cluster) dev.Node {
	response := must(http.Get("http://" + cluster.Nodes[0].HTTP + "/v1/cluster"))
	defer response.Body.Close()
	var status struct{ Leader struct{ ID int } }
	must(0, json.NewDecoder(response.Body).Decode(&status))
	if status.Leader.ID == 0 {
		t.Fatal("the cluster has no leader")
	}
	return cluster.Nodes[status.Leader.ID-1]
}

func TestThreeInstancesOutliveTheLeaderAndOneOfThem(t *testing.T) {
	cluster := must(dev.StartProcesses(3))
	t.Cleanup(cluster.Stop)
	leader := leaderOf(t, cluster)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	s := &service{t: t, ctx: ctx, effects: map[string][]effect{}, changed: make(chan struct{})}
	anyEffect := func(effect) bool { return true }

	// Instance 0 gets a tick and a payment to die with.
	s.start(cluster.Endpoints(), "tick order-0")
	s.await("tick", anyEffect)
	s.start(cluster.Endpoints(), "")
	s.start(cluster.Endpoints(), "")
	const orders, lanes = 120, 8
	var bodies [orders][3]string
	var clients sync.WaitGroup
	send := func(order, instance int) {
		defer clients.Done()
		bodies[order][instance] = s.pay(fmt.Sprint("order-", order), instance)
	}
	clients.Add(3 * orders)
	go send(0, 0)
	s.await("order-0", anyEffect)
	go send(0, 1)
	go send(0, 2)
	for lane := range 3 * lanes {
		go func() {
			for order := 1 + lane/3; order < orders; order += lanes {
				send(order, lane%3)
			}
		}()
	}

	s.await("order-20", anyEffect)
	must(0, syscall.Kill(leader.PID, syscall.SIGKILL))
	s.await("order-50", anyEffect)
	must(0, s.processes[0].Process.Kill())
	clients.Wait()

	for order, answers := range bodies {
		effects := s.await(fmt.Sprint("order-", order), func(e effect) bool { return fmt.Sprint(e.Token) == answers[0] })
		if answers[1] != answers[0] || answers[2] != answers[0] {
			t.Errorf("order %d has several responses: %q", order, answers)
		}
		for _, again := range effects[1:] {
			if !again.MayHaveRun {
				t.Errorf("order %d ran again, and was not told: %+v", order, effects)
			}
		}
		if order == 0 && len(effects) < 2 {
			t.Errorf("nobody has taken over from the instance that died: %+v", effects)
		}
	}

	takeOver := s.await("tick", func(e effect) bool { return e.instance != 0 })[1]
	if !takeOver.MayHaveRun {
		t.Errorf("the tick after the death of its instance was not told: %+v", takeOver)
	}
	ticks := s.await("tick", func(e effect) bool { return e.At.Sub(takeOver.At) > 2500*time.Millisecond })
	for i := 1; i < len(ticks); i++ {
		if apart := ticks[i].At.Sub(ticks[i-1].Asked); apart < tickGap && !ticks[i].MayHaveRun {
			t.Errorf("two ticks are %v apart: %+v", apart, ticks[i-1:i+1])
		}
	}
}
