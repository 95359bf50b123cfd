package wire

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"tenure/internal/clock"
	"tenure/internal/defaults"
	"tenure/internal/tally"
)

// The operations. With [Command.Names], each of the first five concerns several records.
const (
	OpAcquire  = "acquire"
	OpComplete = "complete"
	OpRelease  = "release"
	OpAbandon  = "abandon"
	OpExtend   = "extend"
	OpGet      = "get"
	OpWait     = "wait"
	OpPurge    = "purge"
	OpWithdraw = "withdraw"
	OpHolder   = "holder"
)

const (
	// sharedBytes is the size beyond which a command shares no batch, and so holds up none.
	sharedBytes = 64 << 10
	// pollMax is the longest pause of a call that waits without a connection.
	pollMax = time.Second
)

// A Call is a command with all its retries.
type Call struct {
	Op          string
	Path        string // only of OpGet
	Command     Command
	TraceParent string

	Wait        time.Duration // for a record that is held
	Timeout     time.Duration // on top of Wait
	SendTimeout time.Duration

	// Queues means that the call waits at a node from its first send, and so keeps its turn.
	Queues bool
	// ExpiresEarly makes each send of an acquire expire after SendTimeout, and not after Timeout.
	ExpiresEarly bool
	// NoEarlyResend exempts the call's requests from the resends of overdue.go. It is for an acquire
	// that nobody will withdraw, whose first copy could take the record after its release.
	NoEarlyResend bool
	// OnRetry, if set, is called before each further send: with the obstacle, or with "" if the call
	// only goes on waiting for a held record.
	OnRetry func(obstacle string)

	// Orphan, if set, is called when the context ends while an answer is on its way. The function
	// that it returns runs as work of Orphans, and gets that answer, or a Reply without one.
	Orphan  func() func(Reply)
	Orphans *tally.Tally
}

// validity returns for how long a send of an acquire with this wait can take the record.
func (c *Call) validity(wait time.Duration) time.Duration {
	if c.ExpiresEarly {
		return wait + c.SendTimeout + Slack
	}
	return wait + max(c.SendTimeout, c.Timeout) + Slack
}

// MaxValidity returns the longest time for which any send of an acquire can take the record.
func (c *Call) MaxValidity() time.Duration { return c.validity(min(c.Wait, defaults.RequestWaitMax)) }

// A Reply is the answer that ends a call: an outcome, or a refusal that a retry would not change.
type Reply struct {
	*Answer
	// Unsettled means that an earlier send may have committed, or still may.
	Unsettled bool
	// SentAt is the time before the send that was answered, on [clock.Now].
	SentAt time.Duration
	// UnsettledUntil is when the last unsettled send of an acquire expires, on [clock.Now], or 0.
	UnsettledUntil time.Duration
}

// A Failure ends a call that has no answer.
type Failure struct {
	// Unsettled means that a send may have committed, or still may.
	Unsettled bool
	// Obstacle is what kept the last send to each node from an answer.
	Obstacle string
	Denial   Denial
	// Interrupted means that the context has ended.
	Interrupted bool
}

// Do sends a command until an answer settles it, its time is over, or ctx ends.
func (c *Cluster) Do(ctx context.Context, call *Call) (Reply, *Failure) {
	d := delivery{Cluster: c, call: call, pause: defaults.PauseMin, waitsUntil: time.Now().Add(call.Wait)}
	d.deadline = d.waitsUntil.Add(call.Timeout)
	d.mustWait = call.Op == OpWait || call.Queues
	if call.Queues && call.Wait > 0 {
		c.turns.calls.Add(1)
		defer c.turns.calls.Add(-1)
	}
	d.mayShare = true
	d.expires = call.Op == OpAcquire && call.Command.NotAfterMs == 0
	if c.home != nil && call.Op != OpPurge {
		node, isStalled := d.findHome(ctx)
		if node != (Address{}) && call.Op == OpAcquire && call.Command.Name != nil && !call.Queues && d.needsLookup(isStalled) {
			if answer := d.lookUp(ctx, node, isStalled); answer != nil {
				return Reply{Answer: answer}, nil
			}
		}
		defer d.freeSlot()
	}
	for ctx.Err() == nil {
		d.awaitTurn(ctx)
		sentAt := clock.Now()
		t, r, ok := d.send(ctx)
		d.freeSlot()
		d.endTurn()
		if !ok {
			break
		}
		if t.to != (Address{}) {
			d.visit.cost = max(0, clock.Now()-sentAt-d.waited)
		}
		pause, isLast := d.judge(t, r)
		if isLast {
			// A refusal alone is no reason to leave it: a region that is cut off answers duplicates.
			if r.node != d.visit.node {
				c.home.stall(d.visit)
			}
			c.heardTime(r.answer)
			return Reply{r.answer, d.unsettled, r.sentAt, d.unsettledUntil}, nil
		}
		if d.unsettled {
			d.unsettledUntil = max(d.unsettledUntil, t.validUntil)
		}
		// With so little time left, the leader may never get to show that it answers.
		if t.to != (Address{}) && time.Until(d.deadline) < call.Timeout/2 {
			c.home.stall(d.visit)
		}
		// A purge has neither an attempt nor a token that would make it safe to repeat.
		if time.Until(d.deadline) <= pause || d.unsettled && call.Op == OpPurge {
			return Reply{}, &Failure{Unsettled: d.unsettled, Obstacle: d.obstacle(), Denial: d.denial()}
		}
		if call.OnRetry != nil && d.isQueued(r) {
			call.OnRetry("")
		} else if call.OnRetry != nil {
			call.OnRetry(d.obstacle())
		}
		if pause > 0 {
			clock.Sleep(ctx, pause)
		}
		if d.hasLeft && d.mustWait && len(c.Endpoints) > 1 && time.Until(d.waitsUntil) > 0 {
			c.avoidSilent(ctx)
		}
		d.hasLeft = false
	}
	return Reply{}, &Failure{Unsettled: d.unsettled, Obstacle: d.obstacle(), Interrupted: true}
}

// A delivery is the state of a call between its sends.
type delivery struct {
	*Cluster
	call           *Call
	visit          visit         // of the home node
	hasSlot        bool          // its first send goes alone
	reserve        time.Duration // the end of the call's time, which that node does not get
	waitsUntil     time.Time
	deadline       time.Time
	pause          time.Duration
	obstacles      map[Address]string
	denials        map[Address]Denial
	waitLeft       time.Duration // at the present send
	waited         time.Duration // how long the present send may wait at its node
	mustWait       bool          // the record was found held
	turn           time.Duration // how long the present send may use a reserved connection
	hasPlace       bool          // that connection is one for long waits
	wasHeld        bool          // a node has said so
	hasLeft        bool          // the last send made it leave its node
	winner         Address       // it has beaten the dial of the last send
	mayShare       bool
	expires        bool
	isRetry        bool
	unsettled      bool
	unsettledUntil time.Duration
}

func (d *delivery) findHome(ctx context.Context) (node Address, isStalled bool) {
	homeTimeout := d.call.Timeout / 2
	if d.call.Op == OpExtend {
		homeTimeout = min(homeTimeout, time.Duration(*d.call.Command.LeaseMs)*time.Millisecond/homePart)
		d.reserve = d.call.Timeout - homeTimeout
	}
	found, isStalled := d.home.find(ctx, homeTimeout)
	if !isStalled && time.Until(d.deadline) > d.reserve {
		d.visit = found
	}
	return found.node, isStalled
}

// IsRead reports whether the call changes nothing.
func (c *Call) IsRead() bool { return c.Op == OpGet || c.Op == OpWait || c.Op == OpHolder }

// waitLane keeps locks and duplicates from taking each other's connections.
func (d *delivery) waitLane() *lane {
	if d.turn > 0 && !d.hasPlace {
		return &d.turns.lane
	}
	if d.call.Queues {
		return &d.queues
	}
	return &d.waits
}

// takesTurns reports whether the call has a position in a lock's queue to keep.
func (d *delivery) takesTurns() bool { return d.call.Queues && d.call.Op == OpAcquire }

// awaitTurn reserves a connection for the wait of a lock or of its observer: a request that queued
// behind long waits would miss its turn. If those connections are all in use, a lock's waiter takes
// turns. The lock may be free, so the waiter queues for a turn only after a try without a wait.
func (d *delivery) awaitTurn(ctx context.Context) {
	left := time.Until(d.waitsUntil)
	if !d.call.Queues || left <= 0 {
		return
	}
	select {
	case d.queuePlaces <- struct{}{}:
		d.turn, d.hasPlace = defaults.RequestWaitMax, true
	default:
		if !d.wasHeld || !d.takesTurns() {
			left = 0
		}
		if d.takesTurns() || !d.turns.isCrowded() {
			d.turn = d.turns.take(ctx, left)
		}
	}
}

func (d *delivery) endTurn() {
	if d.hasPlace {
		<-d.queuePlaces
	} else if d.turn > 0 {
		d.turns.leave()
	}
	d.turn, d.hasPlace = 0, false
}

// send sends the command once. It returns false if ctx has ended first.
func (d *delivery) send(ctx context.Context) (*ticket, result, bool) {
	t, lane := d.prepare()
	until := t.deadline
	lane.submit(t)
	r, ok := lane.await(t, ctx.Done(), time.Until(until))
	if ok {
		d.deadline = d.deadline.Add(t.deadline.Sub(until))
		return t, r, true
	}
	lingers := d.call.Orphan != nil && d.waited == 0
	_, sent := lane.drop(t, !lingers)
	d.unsettled = d.unsettled || sent && !d.call.IsRead()
	if sent && lingers {
		deliver := d.call.Orphan()
		d.call.Orphans.Go(func() {
			r, _ := lane.await(t, nil, lane.timeLeft(t))
			deliver(Reply{Answer: r.answer, SentAt: r.sentAt})
		})
	}
	return t, r, false
}

func (d *delivery) prepare() (*ticket, *lane) {
	call := d.call
	d.waitLeft, d.waited = 0, 0
	if call.Wait > 0 {
		d.waitLeft = max(0, time.Until(d.waitsUntil)).Truncate(time.Millisecond)
	}
	if d.turn > 0 {
		d.waited = min(d.waitLeft, d.turn)
	} else if d.mustWait && !call.Queues && d.waitLeft > 0 && !d.waitLane().isFull() {
		d.waited = min(d.waitLeft, defaults.RequestWaitMax)
	}
	t := &ticket{
		op:          call.Op,
		path:        cmp.Or(call.Path, "/v1/"+call.Op),
		command:     call.Command,
		traceParent: call.TraceParent,
		expires:     d.expires,
		validity:    call.validity(d.waited),
		waits:       d.waited > 0,
		stays:       call.NoEarlyResend,
		winner:      d.winner,
		sendTimeout: d.waited + call.SendTimeout,
		deadline:    d.deadline,
	}
	lanes := &d.abroad
	if !d.isRetry && d.visit.node != (Address{}) {
		t.to, t.deadline, lanes = d.visit.node, d.deadline.Add(-d.reserve), &d.atHome
	}
	if ms := d.waited.Milliseconds(); call.Op == OpWait {
		t.command.TimeoutMs = &ms
	} else {
		t.command.WaitMs = ms
	}
	isPlain := false
	switch {
	case call.Command.Names != nil:
		t.path += "_all"
	case call.Op == OpAcquire && call.Command.Limit != nil:
		t.path += "_slot"
	default:
		isPlain = true
	}
	switch {
	case d.waited > 0:
		return t, d.waitLane()
	case d.call.IsRead() || call.Op == OpPurge || call.Op == OpWithdraw || call.Command.size() > sharedBytes:
		return t, &lanes.others
	}
	t.shares = d.mayShare && isPlain
	switch call.Op {
	case OpAcquire:
		if d.hasSlot {
			t.shares = false
			return t, &d.singles
		}
		return t, &lanes.acquires
	case OpExtend:
		return t, &lanes.heartbeats
	}
	return t, &lanes.endings
}

// judge decides whether a result ends the call, and if not, how long to pause.
func (d *delivery) judge(t *ticket, r result) (pause time.Duration, isLast bool) {
	d.winner = r.winner
	if r.err == errCalledOff || r.isOutdated {
		return 0, false
	}
	if r.err != nil {
		// The last send may have had no time. Then an earlier obstacle says more.
		if d.obstacles[r.node] == "" || time.Now().Before(d.deadline) {
			d.setObstacle(r.node, fmt.Sprintf("%v: %v", r.node, r.err), NotDenied)
		}
		d.unsettled = d.unsettled || !r.unsent && !d.call.IsRead()
		if r.err == errOldLeader || r.err == errFoundSilent {
			d.isRetry = true
			return 0, false
		}
		return d.retryElsewhere(r.node), false
	}

	code, isHeld := r.answer.Code, r.answer.Code == "in_progress" || r.answer.Outcome == "timeout"
	if d.call.Op == OpHolder && r.status == http.StatusOK && r.answer.At != nil {
		if known := cmp.Or(d.call.Command.Token, new(uint64)); r.answer.Token != *known {
			return 0, true
		}
		isHeld = true
	}
	switch {
	case isHeld && d.waitLeft > d.waited:
		d.note(r)
		return d.poll(), false
	case code == "too_late" && t.expires && t.command.NotAfterMs != 0:
		// This machine's clock has lost time.
		d.note(r)
		d.expires = false
		d.ahead.Store(nil)
		return 0, false
	case isHeld, code == "too_late", code == "lease_lost", code == "fingerprint_mismatch", code == "absent",
		r.status == http.StatusOK && (r.answer.Outcome != "" || r.answer.State != ""):
		return 0, true
	}

	d.note(r)
	if r.answer.Outcome == "" && isGatewayRefusal(r.status) {
		return d.judgeGateway(r)
	}
	// The header is in whole seconds, and a command in a batch has none of its own.
	hint := cmp.Or(time.Duration(r.answer.RetryAfterMs)*time.Millisecond, r.retryAfter)
	isRefused := r.answer.Outcome == "refused"
	isUnproposed := code == "no_leader" || code == "shutting_down" || code == "not_leader"
	isPassing := isUnproposed || code == "outcome_unknown"
	switch {
	case r.shared == ownRequest:
		// So it was not the batch, and after an election many calls need theirs.
		d.mayShare = d.mayShare || isPassing
	case r.shared == wholeBatch:
		if d.mayShare = false; isRefused && !isPassing && code != "overloaded" {
			return 0, false
		}
	// A replay may have had no room in the answer, and the name of a field is that in the batch.
	case code == "payload_too_large", code == "overloaded", code == "invalid_argument":
		d.mayShare = false
		return hint, false
	}
	switch {
	case isUnproposed:
	case code == "overloaded":
		d.isRetry = true
		if d.isQueued(r) {
			d.pause = defaults.PauseMin
		}
		return max(hint, d.backOff(defaults.PauseMax)), false
	case isRefused, code == "internal":
		r.answer.RetryAfterMs = hint.Milliseconds()
		return 0, true
	default:
		// An answer without an outcome comes from a gateway, which may have passed the request on.
		d.unsettled = d.unsettled || !d.call.IsRead()
	}
	if code == "outcome_unknown" && t.to != (Address{}) && d.visit.hasLostLeader(r) && !d.visit.wasRetried {
		d.visit.wasRetried = true
		return 0, false
	}
	return d.retryElsewhere(r.node), false
}

// isQueued reports whether a result only says that the record is still held. A node may also end a wait
// with "overloaded", to see that its caller is alive.
func (d *delivery) isQueued(r result) bool {
	return r.err == nil && (r.answer.Code == "in_progress" ||
		r.answer.Code == "overloaded" && d.waited > 0 && clock.Now()-r.sentAt > defaults.PauseMax)
}

// isGatewayRefusal reports whether a gateway has not passed on a request that it answers so.
func isGatewayRefusal(status int) bool {
	return slices.Contains([]int{400, 401, 403, 404, 405, 407, 411, 413, 414, 415, 421, 429, 431}, status)
}

// judgeGateway is judge for a refusal that is not a node's.
func (d *delivery) judgeGateway(r result) (pause time.Duration, isLast bool) {
	if r.status != http.StatusRequestEntityTooLarge {
		d.mayShare = d.mayShare && r.status == http.StatusTooManyRequests
		return max(min(r.retryAfter, pollMax), d.retryElsewhere(r.node)), false
	}
	if r.shared == wholeBatch {
		d.mayShare = false
		return 0, false
	}
	*r.answer = Answer{Outcome: "refused", Code: "payload_too_large", Detail: d.obstacles[r.node]}
	if payload := d.call.Command.Payload; payload != nil {
		r.answer.Size = len(payload.Body)
	}
	return 0, true
}

func (d *delivery) note(r result) {
	code := cmp.Or(r.answer.Code, r.answer.Outcome, "without a code")
	if r.answer.Cause != "" {
		code += " (" + r.answer.Cause + ")"
	}
	d.setObstacle(r.node, fmt.Sprintf("%v answered %d %s", r.node, r.status, code), r.denial())
}

func (d *delivery) setObstacle(node Address, text string, denial Denial) {
	if d.obstacles == nil {
		d.obstacles, d.denials = map[Address]string{}, map[Address]Denial{}
	}
	d.obstacles[node], d.denials[node] = text, denial
}

func (d *delivery) denial() (greatest Denial) {
	for _, denial := range d.denials {
		greatest = max(greatest, denial)
	}
	return greatest
}

// obstacle names the cause for each node, so that a no_leader of one does not hide a wrong address or
// certificate of another.
func (d *delivery) obstacle() string {
	return strings.Join(slices.Sorted(maps.Values(d.obstacles)), "; ")
}

func (d *delivery) retryElsewhere(node Address) time.Duration {
	d.isRetry, d.hasLeft = true, true
	d.route.leave(node)
	if node == d.visit.node {
		d.avoidUnheard(d.visit)
	}
	return d.backOff(defaults.PauseMax)
}

// poll returns the pause before the next look at a held record: none if a node can do the waiting.
func (d *delivery) poll() time.Duration {
	isFirst := !d.mustWait
	startsTurns := d.takesTurns() && !d.wasHeld
	d.mustWait, d.wasHeld = true, true
	if d.waited > 0 || startsTurns || isFirst && !d.waitLane().isFull() {
		d.pause = defaults.PauseMin
		return 0
	}
	return min(d.backOff(pollMax), d.waitLeft)
}

// backOff returns the next pause. They double up to most, and have jitter.
func (d *delivery) backOff(most time.Duration) time.Duration {
	pause := min(d.pause, most)
	d.pause = 2 * pause
	return pause/2 + rand.N(pause/2)
}
