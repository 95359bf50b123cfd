package wire

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptrace"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"tenure/internal/clock"
)

const (
	// batchCommands is a node's limit for a batch.
	batchCommands = 128
	// batchBytes is the size beyond which a batch takes no further command.
	batchBytes = 128 << 10
	// Slack is how much later than the end of its call an acquire may still take the record.
	Slack = time.Second
)

var (
	errTimedOut     = errors.New("timed out")
	errNoConnection = errors.New("timed out waiting for a connection")
	errSlowDial     = errors.New("it is slow to connect, and another node responds")
	errCalledOff    = errors.New("another command has left its batch")
)

// A ticket is one send of a call.
type ticket struct {
	op, path    string
	command     Command
	traceParent string
	to          Address // by default the best node at the time of the send
	shares      bool    // whether it may be part of a batch
	expires     bool    // whether it gets a not_after_ms
	waits       bool    // whether its node may hold it until the record changes
	stays       bool    // whether it must not be resent because it is overdue
	winner      Address // of its call's last race: a dial there starts no further race
	sendTimeout time.Duration
	validity    time.Duration // see [Call.validity]
	done        chan result

	// Guarded by the mutex of the lane.
	deadline   time.Time // of the call
	since      time.Time // when it began to queue, or was last given credit for that
	answerBy   time.Time
	validUntil time.Duration // on [clock.Now]; 0 until it is sent
	trip       *trip         // nil while it queues
	dropped    bool
}

func kindOf(batch []*ticket) flightKind {
	switch first := batch[0]; {
	case slices.ContainsFunc(batch, func(t *ticket) bool { return t.stays }):
		return unrepeatable
	case first.waits:
		return waiting
	// A lookup needs no leader, and has a short limit of its own.
	case first.op == OpPurge, first.path == lookupPath:
		return unrepeatable
	}
	return repeatable
}

// A trip is a request on its way.
type trip struct {
	lane   *lane
	node   Address
	winner Address
	wanted int // how many tickets still want its answer
	cancel context.CancelCauseFunc
	// Until it has a connection, it can be called off, and nothing is sent.
	isConnected, isCalledOff bool
	// When it is over, its tickets wait for their results, however long a large answer takes to parse.
	isOver bool

	// Guarded by the mutex of the monitor.
	flight flight
	link   *link
	place  int
}

// A lane is a queue of sends with a bounded number of connections. What has gathered in it leaves as
// one batch as soon as a connection is free.
type lane struct {
	cluster *Cluster
	limit   int

	mu        sync.Mutex
	queue     []*ticket
	senders   int
	gathering int       // how many of the senders are about to look at the queue
	movedAt   time.Time // of the last answer from a cluster that is not in trouble
}

// isFull reports whether a further send that goes alone would have to queue.
func (l *lane) isFull() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.senders-l.gathering+len(l.queue) >= l.limit
}

func (l *lane) submit(t *ticket) {
	t.done, t.since = make(chan result, 1), time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.queue = append(l.queue, t)
	l.wake()
}

func (l *lane) wake() {
	if len(l.queue) > 0 && l.gathering == 0 && l.senders < l.limit {
		l.senders++
		l.gathering++
		go l.sendAll()
	}
}

// await returns the result of a ticket, which may be that its time is over. If interrupt comes
// first, it returns false, and the ticket stays in the lane.
func (l *lane) await(t *ticket, interrupt <-chan struct{}, left time.Duration) (result, bool) {
	timer := time.NewTimer(min(left, t.sendTimeout))
	defer timer.Stop()
	for {
		select {
		case r := <-t.done:
			return r, true
		case <-interrupt:
			return result{}, false
		case <-timer.C:
		}
		if left = l.timeLeft(t); left <= 0 {
			node, sent := l.drop(t, true)
			if !sent {
				return result{node: node, err: errNoConnection, unsent: true}, true
			}
			return result{node: node, err: errTimedOut}, true
		}
		timer.Reset(min(left, t.sendTimeout))
	}
}

func (l *lane) timeLeft(t *ticket) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if t.trip != nil && t.trip.isOver {
		return t.sendTimeout
	}
	if t.trip != nil {
		return time.Until(t.answerBy)
	}
	if !t.dropped {
		l.credit(t)
	}
	return time.Until(t.deadline)
}

// credit moves the deadline of a ticket by the time for which it has queued behind requests that
// were answered. So a burst makes calls slower, and does not make them fail.
func (l *lane) credit(t *ticket) {
	if l.movedAt.After(t.since) {
		t.deadline, t.since = t.deadline.Add(l.movedAt.Sub(t.since)), l.movedAt
	}
}

// drop takes a ticket out of the lane, and reports whether it may have been sent. If so, it stays
// unless evenIfSent is set.
func (l *lane) drop(t *ticket, evenIfSent bool) (node Address, sent bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if t.trip == nil {
		t.dropped = true
		return cmp.Or(t.to, l.cluster.route.pick()), false
	}
	if !t.trip.isConnected {
		t.trip.isCalledOff = true
		t.trip.cancel(errCalledOff)
		return t.trip.node, false
	}
	if evenIfSent {
		if t.trip.wanted--; t.trip.wanted == 0 {
			t.trip.cancel(errTimedOut)
		}
	}
	return t.trip.node, true
}

// race dials the other endpoints beside a slow dial. If one responds first, the request is called off
// and sent there. The transport lets the slow dial finish, and keeps its connection.
func (l *lane) race(ctx context.Context, t *trip) {
	winner := l.cluster.findOther(ctx, t.node, func(r result) bool { return r.status == http.StatusOK })
	l.mu.Lock()
	defer l.mu.Unlock()
	if winner != (Address{}) && !t.isConnected && !t.isOver {
		l.cluster.route.prefer(winner, t.node)
		t.isCalledOff, t.winner = true, winner
		t.cancel(errSlowDial)
	}
}

func (l *lane) sendAll() {
	for {
		// Callers that are ready to run get into this batch. A lone call loses no time by it.
		runtime.Gosched()
		ctx, cancel := context.WithCancelCause(context.Background())
		batch := l.take(&trip{lane: l, cancel: cancel})
		if len(batch) == 0 {
			cancel(nil)
			return
		}
		r := l.send(ctx, batch)
		cancel(nil)

		l.mu.Lock()
		batch[0].trip.isOver = true
		if batch[0].trip.isCalledOff {
			r = result{node: r.node, err: context.Cause(ctx), unsent: true, winner: batch[0].trip.winner}
		}
		if r.err == nil && r.status < http.StatusTooManyRequests {
			l.movedAt = time.Now()
		}
		l.mu.Unlock()
		deliver(batch, r)
		l.mu.Lock()
		l.gathering++
		l.mu.Unlock()
	}
}

// take removes the tickets of the next request from the queue. If there are none, its sender ends.
func (l *lane) take(trip *trip) (batch []*ticket) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now, size := time.Now(), 0
	for len(l.queue) > 0 && len(batch) < batchCommands && size < batchBytes {
		t := l.queue[0]
		if len(batch) > 0 && !(t.shares && batch[0].shares && t.to == batch[0].to) {
			break
		}
		l.queue[0], l.queue = nil, l.queue[1:]
		if t.dropped {
			continue
		}
		// The caller of a ticket that is too late notices that by its own timer.
		if l.credit(t); !t.deadline.After(now) {
			t.dropped = true
			continue
		}
		t.trip, t.answerBy = trip, now.Add(min(t.sendTimeout, t.deadline.Sub(now)))
		if t.op == OpAcquire {
			validity := min(t.validity, t.deadline.Sub(now)+Slack)
			if t.validUntil = clock.Now() + validity; t.expires {
				t.command.NotAfterMs = l.cluster.clusterTime(validity)
			}
		}
		batch, size = append(batch, t), size+t.command.size()
	}
	l.gathering--
	if len(batch) == 0 {
		l.senders--
		return nil
	}
	trip.node, trip.wanted = cmp.Or(batch[0].to, l.cluster.route.pick()), len(batch)
	l.wake()
	return batch
}

func (l *lane) send(ctx context.Context, batch []*ticket) result {
	first := batch[0]
	node, path, traceParent := first.trip.node, first.path, first.traceParent
	var body []byte
	if isBatch(batch) {
		if body = encodeBatch(batch); path != lookupPath {
			path = "/v1/batch"
		}
		// A request has one parent. That of a sampled trace is of more use.
		for _, t := range batch {
			if strings.HasSuffix(t.traceParent, "1") || strings.HasSuffix(t.traceParent, "3") {
				traceParent = t.traceParent
				break
			}
		}
		if hooks := l.cluster.Telemetry.Load(); hooks != nil {
			for _, t := range batch {
				hooks.Link(t.traceParent, traceParent)
			}
		}
	} else if first.op != OpGet {
		body, _ = json.Marshal(&first.command)
	}
	slow := time.AfterFunc(l.cluster.monitor.headStart(node), func() {
		// The home node would win even if it is cut off, and other nodes are far away.
		if l.cluster.Region == "" && node != first.winner {
			l.race(ctx, first.trip)
		}
	})
	defer slow.Stop()
	traced := httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) {
		slow.Stop()
		l.mu.Lock()
		isCalledOff := first.trip.isCalledOff
		first.trip.isConnected = !isCalledOff
		l.mu.Unlock()
		if isCalledOff {
			got.Conn.Close() // a cancelled context alone does not keep the transport from writing
			return
		}
		used := got.Conn.(*conn)
		used.resets.Store(!slices.ContainsFunc(batch, func(t *ticket) bool { return t.op != OpAcquire }))
		l.cluster.monitor.sent(first.trip, kindOf(batch), first.to != Address{}, &used.link)
	}})
	request := l.cluster.newRequest(traced, node, path, body)
	if traceParent != "" {
		request.Header.Set("Traceparent", traceParent)
	}
	if first.waits || first.sendTimeout > silence {
		go l.cluster.watch(ctx, node, first.trip.cancel)
	}
	sentAt := clock.Now()
	r := l.cluster.exchange(l.cluster.transport, node, request)
	// The heartbeats of running actions keep their connections.
	if first.op != OpExtend {
		l.cluster.closeIdleIfClosed(l.cluster.transport)
	}
	l.cluster.monitor.end(first.trip, &r)
	r.sentAt = sentAt
	return r
}

func isBatch(tickets []*ticket) bool { return len(tickets) > 1 || tickets[0].path == lookupPath }

func encodeBatch(batch []*ticket) []byte {
	body := bytes.NewBuffer(make([]byte, 0, 256*len(batch)))
	encoder := json.NewEncoder(body)
	separator := `{"commands":[{"`
	for _, t := range batch {
		body.WriteString(separator)
		body.WriteString(t.op)
		body.WriteString(`":`)
		encoder.Encode(&t.command)
		separator = `},{"`
	}
	body.WriteString("}]}")
	return body.Bytes()
}

// deliver gives each ticket its part of a result.
func deliver(batch []*ticket, whole result) {
	var places batchAnswer
	isSplit := isBatch(batch) && whole.status == http.StatusOK
	if !isSplit {
		whole.parse()
	} else if json.Unmarshal(whole.body, &places) != nil || len(places.Results) != len(batch) {
		whole.err, isSplit = errors.New("invalid response to a batch"), false
	}
	for i, t := range batch {
		r := whole
		if isSplit {
			r.shared, r.status, r.answer = placeInBatch, places.Results[i].Status, &places.Results[i].Body
		} else if isBatch(batch) {
			r.shared = wholeBatch
		}
		t.done <- r
	}
}
