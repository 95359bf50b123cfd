package tenure;

/**
 * The response to a successful complete: the key's completed record is stored on disk by a majority
 * of the nodes. Times are milliseconds on the cluster's clock, which can lag behind Unix time.
 *
 * @param token the caller's own fencing token, echoed from the request. If another token has
 *     completed the key, the call fails instead.
 * @param completedMs when the key was completed
 * @param expiresMs when the result expires, after which the action can run again
 * @param already whether this token had completed the key before, as after a retried request. The
 *     first result is then unchanged.
 * @param at the log position and time of the response
 */
public record Completed(long token, long completedMs, long expiresMs, boolean already, At at) {}
