package tenure;

/**
 * The previous holder of a key, whose lease was taken over because it expired or was abandoned.
 * That holder may have run the action, in part or completely.
 *
 * @param token the previous holder's fencing token
 * @param holder its display name; this client's default is the host name and the process ID
 * @param acquiredMs when it acquired the lease, in milliseconds on the cluster's clock, which can
 *     lag behind Unix time
 */
public record TookOver(long token, String holder, long acquiredMs) {}
