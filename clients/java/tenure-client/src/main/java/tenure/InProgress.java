package tenure;

import java.time.Duration;

/**
 * Another attempt holds the record.
 *
 * @param retryAfter what is left of its lease
 * @param fingerprintDiffers whether both requests have fingerprints, and these differ
 * @param expired whether the lease has run out in a manual scope. Then an operator must act.
 * @param position among several names, the first that is held; else 0
 */
public record InProgress(
    Duration retryAfter,
    String holder,
    long token,
    boolean fingerprintDiffers,
    boolean expired,
    int position,
    At at)
    implements AcquireOutcome, AcquireAllOutcome, Leased {}
