package tenure;

import java.util.List;
import java.util.Optional;

/**
 * The response to a successful {@code acquireAll}: the caller holds the leases of all the keys.
 *
 * @param token the one fencing token of all the leases
 * @param leaseUntilMs when the leases expire, in milliseconds on the cluster's clock, which can lag
 *     behind Unix time
 * @param resumed whether this attempt ID already held the leases, as after a retried request
 * @param tookOver for each key, in the order given, the previous holder whose lease expired or was
 *     abandoned. All are empty if {@code resumed} is true, even after a takeover.
 * @param manual whether any key is in a scope where an expired lease waits for an operator
 * @param attempt the attempt ID, with which a retry gets the same leases back
 * @param at the log position and time of the response
 */
public record AcquiredAll(
    long token,
    long leaseUntilMs,
    boolean resumed,
    List<Optional<TookOver>> tookOver,
    boolean manual,
    String attempt,
    At at)
    implements AcquireAllOutcome {}
