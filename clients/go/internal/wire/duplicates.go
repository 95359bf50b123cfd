package wire

import (
	"context"
	"net/http"
	"time"

	"tenure/internal/clock"
)

// The home node answers a duplicate at once, and a first attempt after a round trip to the leader,
// or never if it is cut off. A batch is answered as a whole, and a connection serves one request. So
// a few acquires at a time go alone. The others first share a lookup, which answers the duplicates
// among them and changes nothing.

const (
	// lookupPath takes only batches. The result for a first attempt is null.
	lookupPath = "/v1/replays"
	// lookupPause is the time without lookups after a node or a gateway has refused the route.
	lookupPause       = time.Minute
	singleConnections = 2
)

// needsLookup reports whether an acquire could be held up by first attempts. It may take a slot instead.
func (d *delivery) needsLookup(isStalled bool) bool {
	if !isStalled {
		select {
		case d.home.slots <- struct{}{}:
			d.hasSlot = true
			return false
		default:
		}
	}
	return int64(clock.Now()) >= d.home.nextLookup.Load()
}

// lookUp returns the answer to an acquire, if the home node has it without the leader.
func (d *delivery) lookUp(ctx context.Context, node Address, isStalled bool) *Answer {
	timeout := min(probeTimeout, d.call.Timeout/4)
	until := time.Now().Add(timeout)
	t := &ticket{
		op:          OpAcquire,
		path:        lookupPath,
		command:     d.call.Command,
		traceParent: d.call.TraceParent,
		to:          node,
		shares:      true,
		sendTimeout: timeout,
		deadline:    until,
	}
	d.lookups.submit(t)
	r, ok := d.lookups.await(t, ctx.Done(), timeout)
	if !ok {
		d.lookups.drop(t, true)
		return nil
	}
	d.deadline = d.deadline.Add(t.deadline.Sub(until))
	switch {
	case r.err != nil:
		if isStalled && r.err != errCalledOff {
			d.home.leave(node)
		}
	case r.shared == placeInBatch:
		if r.answer.Outcome == "replay" || r.answer.Code == "fingerprint_mismatch" {
			return r.answer
		}
	case r.status == http.StatusForbidden, r.status == http.StatusNotFound, r.status == http.StatusMethodNotAllowed:
		d.home.nextLookup.Store(int64(clock.Now() + lookupPause))
	}
	return nil
}

// freeSlot is for after the first send.
func (d *delivery) freeSlot() {
	if d.hasSlot {
		d.hasSlot = false
		<-d.home.slots
	}
}
