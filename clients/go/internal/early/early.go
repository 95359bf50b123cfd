// Package early lets the middleware return early without making that a method of every lease.
package early

// Record is set by package tenure. It records a *tenure.Payload under a *tenure.Lease in the background,
// or ifTooLarge after such a refusal. The channel is closed when the recording has ended. If the channel
// is nil, nothing was started, and the caller must complete the lease itself.
var Record func(lease, payload, ifTooLarge any) <-chan struct{}
