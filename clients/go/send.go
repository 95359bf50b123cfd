package tenure

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"unicode/utf8"

	"tenure/internal/defaults"
	"tenure/internal/wire"
)

// outcomes lists what settles each operation.
var outcomes = map[string][]string{
	wire.OpAcquire:  {"acquired", "replay"},
	wire.OpComplete: {"completed", "already_complete"},
	wire.OpRelease:  {"released"},
	wire.OpAbandon:  {"abandoned"},
	wire.OpExtend:   {"extended"},
	wire.OpWait:     {"complete", "absent", "lease_expired", "timeout"},
	wire.OpPurge:    {"purged"},
	wire.OpWithdraw: {"released", "abandoned", "withdrawn"},
	wire.OpGet:      {""},
	wire.OpHolder:   {""},
}

var traceParentForm = regexp.MustCompile(`^[0-9a-f-]{55}$`)

// newCall makes the call for a command, with the limits of the options and the trace of ctx.
func (c *Client) newCall(ctx context.Context, op string, command wire.Command, o *options) *wire.Call {
	return &wire.Call{Op: op, Command: command, Timeout: o.timeout, SendTimeout: c.config.SendTimeout, TraceParent: c.traceParent(ctx)}
}

func (c *Client) traceParent(ctx context.Context) string {
	if hooks := c.cluster.Telemetry.Load(); hooks != nil {
		if parent := hooks.TraceParent(ctx); parent != "" {
			return parent
		}
	}
	if c.config.TraceParent != nil {
		if parent := c.config.TraceParent(ctx); traceParentForm.MatchString(parent) {
			return parent
		}
	}
	return ""
}

// send delivers a call. Without an error, the reply has an outcome of its operation.
//
// After a send without an answer, only an outcome settles the call. A refusal leaves it unknown.
func (c *Client) send(ctx context.Context, call *wire.Call) (_ wire.Reply, err error) {
	if err := check(&call.Command); err != nil {
		return wire.Reply{}, err
	}
	if call.Op == wire.OpComplete {
		defer func() { c.early.lastCompleteFailed.Store(err != nil) }()
	}
	reply, failure := c.cluster.Do(ctx, call)
	var isUnknown bool
	switch {
	case failure != nil && failure.Interrupted:
		err, isUnknown = interruption(ctx), failure.Unsettled
	case failure != nil && failure.Unsettled:
		err, isUnknown = failure.Denial.Mark(errors.New(failure.Obstacle)), true
	case failure != nil:
		err = failure.Denial.Mark(fmt.Errorf("%w; last error: %s", ErrUnavailable, failure.Obstacle))
	case reply.Unsettled && isEndedAnyway(call.Op, reply.Answer):
		return reply, nil
	case reply.Code != "":
		err, isUnknown = refusal(reply.Answer), reply.Unsettled || reply.Outcome != "refused"
	case !slices.Contains(outcomes[call.Op], reply.Outcome), call.Op == wire.OpAcquire && reply.Token == 0:
		err, isUnknown = errors.New("tenure: the node's response does not match the command"), true
	default:
		if reply.NotKept != nil {
			c.reportNotKept(&call.Command, reply.NotKept.Size, reply.NotKept.Limit)
		}
		return reply, nil
	}
	if !isUnknown || call.IsRead() {
		return wire.Reply{}, err
	}
	unknown := &UnknownError{Err: err}
	if call.Command.Attempt != nil {
		unknown.Attempt = *call.Command.Attempt
	}
	return wire.Reply{}, unknown
}

// reportNotKept warns of a result that exceeds the cluster's maximum result size.
func (c *Client) reportNotKept(command *wire.Command, size, limit int) {
	var scope string
	if command.Name != nil {
		scope = command.Scope
	} else if len(command.Names) > 0 {
		scope = command.Names[0].Scope
	}
	c.log().Warn("tenure: a result is too large for its scope, so duplicates get ErrNotKept", "scope", scope, "size", size, "limit", limit)
	c.observe(Event{Kind: EventUnreplayable, Scope: scope})
}

// isEndedAnyway reports whether a release or an abandon that was sent again has what it wanted: the
// token does not hold the record.
func isEndedAnyway(op string, a *wire.Answer) bool {
	return (op == wire.OpRelease || op == wire.OpAbandon) && a.Code == "lease_lost" && a.Reason != "completed"
}

// check refuses what a node would not get to judge. encoding/json replaces bytes that are not UTF-8,
// which would give different keys the same record.
func check(command *wire.Command) error {
	var err error
	text := func(field, value string) {
		if err == nil && !utf8.ValidString(value) {
			err = invalid(field, "it is not valid Unicode")
		}
	}
	if command.Name != nil {
		text("scope", command.Scope)
		text("key", command.Key)
	}
	for _, name := range command.Names {
		text("scope", name.Scope)
		text("key", name.Key)
	}
	text("holder", command.Holder)
	if command.Attempt != nil {
		text("attempt", *command.Attempt)
	}
	if payload := command.Payload; payload != nil {
		if len(payload.Body) > defaults.PayloadBytes {
			return &TooLargeError{len(payload.Body), defaults.PayloadBytes}
		}
		text("payload.type", payload.Type)
		for name, value := range payload.Attributes {
			text("payload.attributes", name)
			text("payload.attributes", value)
		}
	}
	return err
}
