// Package tenure deduplicates actions by key. The first caller runs the action and records its
// result in a Tenure cluster. Later calls, in any process and language, get that result. A call
// that arrives while the action is running fails with [ErrInProgress], unless it waits. If the
// action fails or its process dies, a later call runs it again, unless the scope's takeover policy
// is manual.
//
// Make one [Client] and share it. Then, from the most convenient to the most basic:
//
//   - [Once] runs one action, [Consume] the action for a queue's message, and [OnceMany] those for a poll.
//   - [Client.Lock] is a mutex or a semaphore, and with [Client.Holders] a leader election.
//   - [Client.Hold] and [Client.Lease] hold a record with heartbeats, for a job.
//   - [Client.Acquire], [Client.Complete] and the other commands leave the heartbeats to you.
//
// Package tenure/idempotency is a middleware for net/http, module tenure/tenuregocron serves gocron,
// and package tenure/tenuretest starts a cluster for a test.
//
// # Errors
//
// An error that matches [ErrUnknown] means that the command may have committed, or still may. Every
// other error of a command means that it was refused, and has changed nothing. Test for a kind with
// [errors.Is] and the variables Err…, and get at its details with [errors.As].
package tenure
