package tenure_test

// What is particular to Go. tests/clients has the lock scenarios of all clients.

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"tenure"
	"tenure/tenuretest"
)

func nothing(context.Context, *tenure.Lock) error { return nil }

func TestALockIsFreedHoweverItsFunctionEnds(t *testing.T) {
	t.Parallel()
	cluster := tenuretest.Start(t, tenuretest.ManualClock())
	cluster.SetManual("manual")
	c, own := cluster.Client(), errors.New("no stock")
	for name, test := range map[string]struct {
		stop          func() error
		plain, manual string
	}{
		"nil":       {func() error { return nil }, "absent", "absent"},
		"an error":  {func() error { return own }, "absent", "abandoned"},
		"a panic":   {func() error { panic(own) }, "absent", "abandoned"},
		"a timeout": {func() error { return context.DeadlineExceeded }, "absent", "abandoned"},
		"unsure":    {func() error { return tenure.Unsure(own) }, "held", "held"},
	} {
		for scope, want := range map[string]string{"plain": test.plain, "manual": test.manual} {
			func() {
				defer func() { recover() }()
				c.Lock(ctx, scope, name, func(context.Context, *tenure.Lock) error { return test.stop() })
			}()
			equal(t, name+": "+stateOf(c, scope, name), name+": "+want)
		}
	}
}

func TestALossIsAnErrorOfLockAndOfHold(t *testing.T) {
	t.Parallel()
	cluster := tenuretest.Start(t, tenuretest.ManualClock())
	var log strings.Builder
	c := cluster.ClientWith(tenure.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	steal := func(key string) error {
		cluster.Advance(time.Minute)
		return errOf(c.Acquire(ctx, "s", key))
	}
	is(t, c.Hold(ctx, "s", "hold", func(context.Context, *tenure.Lease) error { return steal("hold") }), tenure.ErrLeaseLost)
	equal(t, strings.Count(log.String(), "a lease is lost"), 1)
	is(t, c.Lock(ctx, "s", "lock", func(context.Context, *tenure.Lock) error { return steal("lock") }), tenure.ErrLeaseLost)
}

func TestMaxHoldCancelsAnActionAndStillRecordsItsResult(t *testing.T) {
	t.Parallel()
	c := tenuretest.Start(t, tenuretest.ManualClock()).ClientWith(tenure.Config{Logger: slog.New(slog.DiscardHandler)})
	brief := tenure.WithMaxHold(time.Millisecond)
	// The time of the second item begins with its action, and not with its lease.
	outcomes, err := tenure.OnceMany(ctx, c, "s", []int{1, 2}, tenure.KeyOf, func(ctx context.Context, _ int, _ *tenure.Lease) (string, error) {
		<-ctx.Done()
		says(t, context.Cause(ctx), "WithMaxHold")
		return "late", nil
	}, brief, tenure.WithInOrder())
	is(t, err, nil)
	equal(t, outcomes.Committable(), 2)
	is(t, c.Lock(ctx, "s", "k", func(ctx context.Context, _ *tenure.Lock) error { <-ctx.Done(); return nil }, brief), tenure.ErrLeaseLost)
	equal(t, stateOf(c, "s", "k"), "abandoned")
}

func TestOnlyAnAttemptThatCannotBeResumedIsWithdrawn(t *testing.T) {
	t.Parallel()
	cluster := tenuretest.Start(t, tenuretest.ManualClock())
	observer := cluster.Client()
	giveUp := func(key string, opts ...tenure.Option) (unknown *tenure.UnknownError) {
		defer cluster.Heal()
		c := cluster.Client()
		fired := cluster.Inject(tenuretest.LoseAnswer, tenuretest.On{Op: "acquire", Times: tenuretest.Always})
		waiting, cancel := context.WithCancel(ctx)
		failed := make(chan error)
		go func() { failed <- errOf(c.Lease(waiting, "s", key, append(opts, tenure.WithTimeout(time.Minute))...)) }()
		eventually(t, func() bool { return fired() > 0 && stateOf(observer, "s", key) == "held" })
		cancel()
		errors.As(<-failed, &unknown)
		is(t, c.Close(), nil)
		return unknown
	}
	equal(t, giveUp("private", tenure.WithoutResume()).Attempt, "")
	equal(t, stateOf(observer, "s", "private") == "held", false)

	attempt := giveUp("exposed").Attempt
	equal(t, stateOf(observer, "s", "exposed"), "held")
	is(t, observer.Withdraw(ctx, "s", "exposed", attempt), nil)
	equal(t, stateOf(observer, "s", "exposed") == "held", false)
}

func TestALateGrantIsNotEndedAfterItsAttemptWasResumed(t *testing.T) {
	waiting, cancel := context.WithCancel(ctx)
	resumed := make(chan struct{})
	var first sync.Once
	n := start(t, &node{intercept: func(_ http.ResponseWriter, r *http.Request) bool {
		isFirst := false
		if r.Method == "POST" {
			first.Do(func() { isFirst = true })
		}
		if isFirst {
			cancel()
			<-resumed
		}
		return false
	}})
	c := clientOf(tenure.Config{Timeout: time.Minute, SendTimeout: time.Minute}, n)
	var unknown *tenure.UnknownError
	errors.As(errOf(c.Acquire(waiting, "s", "k")), &unknown)
	must(c.Acquire(ctx, "s", "k", tenure.WithAttempt(unknown.Attempt)))
	close(resumed)
	is(t, c.Close(), nil)
	equal(t, n.paths(), []string{"/v1/acquire", "/v1/acquire"})
}

func TestCloseCancelsAWaitingLockAndWithdrawsIt(t *testing.T) {
	waits := make(chan struct{})
	n := start(t, &node{intercept: func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path == "/v1/acquire" {
			io.ReadAll(r.Body)
			close(waits)
			<-r.Context().Done()
		}
		return r.URL.Path == "/v1/acquire"
	}})
	c, failed := clientOf(tenure.Config{}, n), make(chan error)
	go func() { failed <- c.Lock(ctx, "s", "k", nothing) }()
	<-waits
	is(t, c.Close(), nil)
	equal(t, n.paths(), []string{"/v1/withdraw"})
	is(t, <-failed, tenure.ErrClosed)
}

func TestBadOptionsOfALockAreRefused(t *testing.T) {
	for _, option := range []tenure.Option{tenure.WithLimit(0), tenure.WithLimit(257), tenure.WithMaxHold(600), tenure.WithAttempt("a"), tenure.WithHolder("\xff")} {
		is(t, client.Lock(ctx, "s", "k", nothing, option), tenure.ErrInvalidArgument)
	}
	is(t, errOf(client.Lease(ctx, "s", "k", tenure.WithLimit(2))), tenure.ErrInvalidArgument)
}

func TestCloseWaitsForALockAndAdmitsOnlyItsNestedLocks(t *testing.T) {
	n := start(t, &node{})
	c, sent := clientOf(tenure.Config{CloseTimeout: time.Hour}, n), make(chan []string, 1)
	is(t, c.Lock(ctx, "s", "k", func(held context.Context, _ *tenure.Lock) error {
		go func() { c.Close(); sent <- n.paths() }()
		// The key is not valid, so nothing is sent.
		eventually(t, func() bool { return errors.Is(c.Lock(ctx, "s", "\xff", nothing), tenure.ErrClosed) })
		return c.Lock(held, "s", "nested", nothing)
	}), nil)
	equal(t, <-sent, []string{"/v1/acquire", "/v1/acquire", "/v1/release", "/v1/release"})
	is(t, c.Lock(ctx, "s", "k", nothing), tenure.ErrClosed)
}

// warnings receives the lines of a log.
type warnings chan string

func (w warnings) Write(line []byte) (int, error) { w <- string(line); return len(line), nil }
func (w warnings) logger() *slog.Logger           { return slog.New(slog.NewTextHandler(w, nil)) }

func TestALockThatOutlastsCloseIsLoggedAndStaysHeld(t *testing.T) {
	log := make(warnings, 10)
	c := clientOf(tenure.Config{CloseTimeout: time.Millisecond, Logger: log.logger()}, start(t, &node{}))
	is(t, c.Lock(ctx, "s", "k", func(context.Context, *tenure.Lock) error { return c.Close() }), nil)
	equal(t, len(log) == 1 && strings.Contains(<-log, "locks=1"), true)
}

func TestAWaitWarnsOfAnOutageAndEndsOnlyAtALastingRefusal(t *testing.T) {
	t.Parallel()
	for _, outage := range []string{"no_leader", "restoring"} {
		log := make(warnings, 10)
		n := start(t, &node{intercept: func(w http.ResponseWriter, r *http.Request) bool {
			switch {
			case r.Method != "POST":
				return false
			case len(log) == 0:
				http.Error(w, `{"outcome":"refused","code":"`+outage+`"}`, http.StatusServiceUnavailable)
			default:
				http.Error(w, `{"outcome":"refused","code":"unauthenticated"}`, http.StatusUnauthorized)
			}
			return true
		}})
		c := clientOf(tenure.Config{Timeout: 50 * time.Millisecond, DialTimeout: time.Minute, Logger: log.logger()}, n)
		waiting, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		is(t, c.Lock(waiting, "s", "k", nothing), tenure.ErrUnauthenticated)
		equal(t, len(log) == 1 && strings.Contains(<-log, outage), true)
	}
}
