package tenure;

/**
 * The response to a successful lease renewal. A renewal never shortens a lease.
 *
 * @param token the caller's own fencing token, which a renewal does not change
 * @param leaseUntilMs when the lease now expires, in milliseconds on the cluster's clock, which can
 *     lag behind Unix time
 * @param at the log position and time of the response
 */
public record Extended(long token, long leaseUntilMs, At at) {}
