package tenure;

/**
 * The action ran before.
 *
 * @param payload its result, or null if the record has none
 */
public record Replay(long token, Payload payload, long completedMs, long expiresMs, At at)
    implements AcquireOutcome, AcquireAllOutcome, Leased, Waited {
  /**
   * Decodes the stored result. Returns null if the record was completed without a result.
   *
   * @throws NoResultException if it was not kept, or if the codec cannot read it
   */
  public <T> T value(Codec<T> codec) {
    return Results.decode(codec, payload);
  }
}
