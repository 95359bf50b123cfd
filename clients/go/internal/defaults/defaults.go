// Package defaults has the defaults and limits that all clients of Tenure share. A test keeps them
// equal to crates/api/tests/defaults.json.
package defaults

import "time"

const (
	// Lease is how long a holder is protected without a heartbeat.
	Lease = 30 * time.Second
	// Heartbeats is the number of heartbeats in one lease.
	Heartbeats = 3
	// MarginPart is the part of its lease, a tenth, that a holder gives up because clocks may run
	// at different rates.
	MarginPart = 10
	// WaitMax is the longest wait of a call.
	WaitMax = 24 * time.Hour
	// RequestWaitMax is the longest wait of one request.
	RequestWaitMax = time.Minute
	// Timeout limits a call with all its retries, not counting its wait.
	Timeout = 10 * time.Second
	// SendTimeout limits one request, not counting its wait.
	SendTimeout = 4 * time.Second
	// DialTimeout limits the making of a connection.
	DialTimeout = time.Second
	// PauseMin is the first pause between two requests of a call. The pauses double.
	PauseMin = 10 * time.Millisecond
	// PauseMax is the longest of them.
	PauseMax = 500 * time.Millisecond
	// RecordWithin is how long a client tries to record a result.
	RecordWithin = 5 * time.Minute
	// CloseTimeout is how long a close waits for locks and withdrawals.
	CloseTimeout = 3 * time.Second
)

// The limits of a node for a lease and a ttl.
const (
	LeaseMin = 2 * time.Millisecond
	LeaseMax = 24 * time.Hour
	TTLMax   = 3650 * 24 * time.Hour
)

// PayloadBytes is the most that the body of a payload may have.
const PayloadBytes = 1 << 20
