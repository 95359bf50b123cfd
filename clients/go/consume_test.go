package tenure_test

// What the shared scenarios of Consume cannot express.

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"tenure"
)

var consumed = tenure.Consumed{Ran: true, Recorded: true}

func handled(context.Context, *tenure.Lease) error { return nil }

// refusingFirst returns a node that gives these responses to its first acquires, and then grants them.
func refusingFirst(t *testing.T, responses chan string) *node {
	return start(t, &node{intercept: func(w http.ResponseWriter, r *http.Request) bool {
		switch {
		case r.URL.Path == "/v1/complete":
			io.WriteString(w, `{"outcome":"completed"}`)
		case r.URL.Path == "/v1/acquire" && len(responses) > 0:
			w.WriteHeader(http.StatusConflict)
			fmt.Fprintf(w, `{"outcome":"refused",%s}`, <-responses)
		default:
			return false
		}
		return true
	}})
}

func TestConsumeLogsWhatNeedsAPersonOncePerScope(t *testing.T) {
	var logged bytes.Buffer
	var events []tenure.EventKind
	responses := make(chan string, 2)
	c := clientOf(tenure.Config{
		Logger:  slog.New(slog.NewTextHandler(&logged, nil)),
		Observe: func(e tenure.Event) { events = append(events, e.Kind) },
	}, refusingFirst(t, responses))
	for _, obstacle := range [][2]string{
		{"held", `"code":"in_progress"`},
		{"full", `"code":"storage_full"`},
		{"full", `"code":"storage_full"`},
		{"manual", `"code":"in_progress","expired":true`},
		{"denied", `"code":"permission_denied"`},
	} {
		responses <- obstacle[1]
		responses <- obstacle[1]
		events = nil
		equal(t, must(tenure.Consume(ctx, c, obstacle[0], "k", handled)), consumed)
		equal(t, events, []tenure.EventKind{tenure.EventWaited, tenure.EventRan})
	}
	equal(t, regexp.MustCompile(`scope=\w+`).FindAllString(logged.String(), -1), []string{"scope=full", "scope=manual", "scope=denied"})
}

func TestConsumePassesOnTheErrorsOfANestedOnce(t *testing.T) {
	scope := newScope()
	must(client.Acquire(ctx, scope, "inner"))
	for _, fail := range []func(context.Context) error{
		func(ctx context.Context) error { return errOf(tenure.Once(ctx, client, scope, "inner", returns(1))) },
		func(context.Context) error { return &tenure.LeaseLostError{Reason: "stolen"} },
		func(context.Context) error { return sql.ErrTxDone },
	} {
		var own error
		_, err := tenure.Consume(ctx, client, scope, "k", func(ctx context.Context, _ *tenure.Lease) error {
			equal(t, own, nil)
			own = fail(ctx)
			return own
		})
		equal(t, err, own)
		equal(t, stateOf(client, scope, "k"), "absent")
	}
}

func TestConsumeRunsAgainOnlyAfterAnErrorThatReportsTheLoss(t *testing.T) {
	t.Parallel()
	noStock := errors.New("no stock")
	var all sync.WaitGroup
	for failure, want := range map[error][]bool{
		fmt.Errorf("query: %w", context.Canceled): {false, true},
		sql.ErrTxDone: {false, true},
		noStock:       {false},
	} {
		all.Go(func() {
			scope, runs := newScope(), []bool{}
			_, err := tenure.Consume(ctx, client, scope, "k", func(held context.Context, lease *tenure.Lease) error {
				if runs = append(runs, lease.MayHaveRun()); len(runs) > 1 {
					return nil
				}
				must(0, client.Release(ctx, scope, "k", lease.Token()))
				<-held.Done()
				return failure
			}, tenure.WithLease(3*time.Second))
			equal(t, runs, want)
			equal(t, err == nil, failure != noStock)
		})
	}
	all.Wait()
}

func TestClosingLeavesTheActionOfConsumeAlone(t *testing.T) {
	c, scope := must(tenure.NewClient(tenure.Config{})), newScope()
	equal(t, must(tenure.Consume(ctx, c, scope, "k", func(ctx context.Context, _ *tenure.Lease) error {
		return errors.Join(c.Close(), ctx.Err())
	})), consumed)
	is(t, errOf(tenure.Consume(ctx, c, scope, "next", handled)), tenure.ErrRetryLater, tenure.ErrClosed)
}

func TestAPanicInConsumeEndsTheLease(t *testing.T) {
	scope := newScope()
	defer func() {
		equal(t, recover(), any("own"))
		equal(t, stateOf(client, scope, "k"), "absent")
	}()
	tenure.Consume(ctx, client, scope, "k", func(context.Context, *tenure.Lease) error { panic("own") })
}

func TestTheContextOfAnEndedConsumeMayConsumeItsKey(t *testing.T) {
	scope := newScope()
	var later context.Context
	must(tenure.Consume(ctx, client, scope, "k", func(ctx context.Context, _ *tenure.Lease) error {
		later = context.WithoutCancel(ctx)
		return nil
	}))
	equal(t, must(tenure.Consume(later, client, scope, "k", handled)), tenure.Consumed{Recorded: true})
}

func TestConsumeDoesNotWaitWithAnInvalidArgument(t *testing.T) {
	for _, option := range []tenure.Option{tenure.WithAttempt("a"), tenure.WithReturnEarly(), tenure.WithWait(-1)} {
		is(t, errOf(tenure.Consume(ctx, client, newScope(), "k", handled, option)), tenure.ErrInvalidArgument)
	}
	responses := make(chan string, 1)
	responses <- `"code":"payload_too_large"`
	c := clientOf(tenure.Config{}, refusingFirst(t, responses))
	is(t, errOf(tenure.Consume(ctx, c, "s", strings.Repeat("k", 2000), handled)), tenure.ErrInvalidArgument)
}
