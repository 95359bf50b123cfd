package tenure;

/**
 * The response to a duplicate: the key's action has already completed, and must not run again.
 * Times are milliseconds on the cluster's clock, which can lag behind Unix time.
 *
 * @param token the fencing token of the holder that completed the key
 * @param payload the stored result, a {@linkplain Payload#isMark placeholder} if it could not be
 *     stored, or null if the holder gave none
 * @param completedMs when the key was completed
 * @param expiresMs when the result expires, after which the action can run again
 * @param at the log position and time of the response. In a replay from a SQL receipt, this
 *     position, the token and the times are all 0.
 */
public record Replay(long token, Payload payload, long completedMs, long expiresMs, At at)
    implements AcquireOutcome, AcquireAllOutcome, Leased, Waited {
  /**
   * Deserializes the result that the earlier run stored. Returns null if the key was completed
   * without a result.
   *
   * @throws NoResultException if the result could not be stored at the time, or {@code codec}
   *     cannot read it
   */
  public <T> T value(Codec<T> codec) {
    return Results.decode(codec, payload);
  }
}
