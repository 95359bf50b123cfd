package tenure;

/**
 * The response to a successful complete: the key's completed record is stored on disk by a majority
 * of the nodes. Times are milliseconds on the cluster's clock, which can lag behind Unix time.
 *
 * @param token the fencing token of the lease that completed the key
 * @param completedMs when the key was completed
 * @param expiresMs when the result expires, after which the action can run again
 * @param already whether this token had completed the key before. The first result is then
 *     unchanged.
 * @param at the log position and time of the response
 */
public record Completed(long token, long completedMs, long expiresMs, boolean already, At at) {}
