// Package leases lets the middleware read a *tenure.Lease without counting as its action. Package
// tenure sets these functions.
package leases

var (
	// TookOver reports whether the lease took over from another holder.
	TookOver func(lease any) bool
	// MetRetryable reports whether a call inside the lease's action was refused with a retryable error.
	MetRetryable func(lease any) bool
	// IsRetryable reports whether err has an error of the client after which a later try may succeed.
	IsRetryable func(err error) bool
)
