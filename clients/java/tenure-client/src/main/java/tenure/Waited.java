package tenure;

import java.time.Duration;

/**
 * The result of {@code await}: a {@link Replay} if the key has completed, {@link Absent} if it has
 * no record, {@link LeaseExpired} if its holder's lease has run out, or {@link StillHeld} if the
 * time to wait ended first.
 */
public sealed interface Waited
    permits Replay, Waited.Absent, Waited.LeaseExpired, Waited.StillHeld {
  /**
   * The result of {@code await} if the key has no record: it was never acquired, or was released,
   * or its record's time to live has ended. An expired lease gives {@link LeaseExpired} instead.
   */
  record Absent(At at) implements Waited {}

  /**
   * The result of {@code await} if the holder's lease expired or was abandoned before the key was
   * completed. Another caller can now take the key over, unless its scope has the manual takeover
   * policy.
   */
  record LeaseExpired(At at) implements Waited {}

  /**
   * The result of {@code await} if the time to wait ended while the key was still held. {@code
   * retryAfter} is the time until the holder's lease expires, unless it is renewed.
   */
  record StillHeld(Duration retryAfter, At at) implements Waited {}
}
