package tenure;

import java.time.Duration;

/**
 * The response to an acquire if another caller holds the key's lease, so the action must not run
 * here.
 *
 * @param retryAfter the time until that lease expires, unless its holder renews it; zero if it has
 *     expired
 * @param holder the holder's display name, such as {@code host:pid}; may be empty
 * @param token the holder's fencing token
 * @param fingerprintDiffers whether the holder sent a different request hash for this key. False if
 *     either call has none.
 * @param expired whether the lease has expired in a scope with the manual takeover policy, so that
 *     an operator must resolve it
 * @param position for {@code acquireAll}, the index of the first key that is held; otherwise 0
 * @param at the log position and time of the response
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
