package idempotency

import (
	"context"
	"errors"
	"slices"
	"time"

	"tenure"
)

// acquireTries bounds the acquires of a request whose record keeps vanishing.
const acquireTries = 3

// acquire returns the lease of a request, or the cluster's reason why it has none.
func (m *Middleware) acquire(ctx context.Context, name tenure.Name, id identity, holder string) (*tenure.Lease, error) {
	try := func(fingerprint string, wait time.Duration) (*tenure.Lease, error) {
		return m.client.Lease(ctx, name.Scope, name.Key, tenure.WithFingerprint(fingerprint), tenure.WithoutResume(),
			tenure.WithLease(m.options.Lease), tenure.WithTTL(m.options.TTL), tenure.WithWait(wait),
			tenure.WithOnError(m.options.OnError), tenure.WithHolder(holder))
	}
	for tries := 1; ; tries++ {
		lease, err := try(id.fingerprint, m.options.Wait)
		var mismatch *tenure.FingerprintMismatchError
		if errors.As(err, &mismatch) && mismatch.Stored == id.ofBytes() {
			return try(mismatch.Stored, m.options.Wait)
		}
		other := otherSpelling(id, err)
		if other == "" {
			return lease, err
		}
		if lease, err = try(other, 0); err != nil {
			return nil, err
		}
		// The record has vanished. The handler runs only under the request's own fingerprint.
		lease.End(tenure.ErrNotBegun)
		if tries == acquireTries {
			return nil, &tenure.InProgressError{}
		}
	}
}

// otherSpelling returns the fingerprint to try after a refusal, or "". A router redirects /items to
// /items/ or back, so the record of a retry may have the other path.
func otherSpelling(id identity, refusal error) string {
	var mismatch *tenure.FingerprintMismatchError
	var busy *tenure.InProgressError
	switch {
	case id.withOtherSlash == nil:
	case errors.As(refusal, &mismatch) && slices.Contains(id.withOtherSlash(), mismatch.Stored):
		return mismatch.Stored
	// This refusal does not name the stored fingerprint.
	case errors.As(refusal, &busy) && busy.FingerprintDiffers && !id.isMultipart:
		return id.withOtherSlash()[0]
	}
	return ""
}
