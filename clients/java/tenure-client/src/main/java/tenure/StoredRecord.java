package tenure;

import java.time.Duration;
import java.util.Optional;

/**
 * The state of a key as {@code get} read it: {@link Held} if it is acquired but not completed, or
 * {@link Complete}.
 */
public sealed interface StoredRecord {
  long token();

  String holder();

  Optional<String> fingerprint();

  At at();

  /**
   * The record of a key or lock that is acquired but not completed. Its lease may have expired.
   * Times are milliseconds on the cluster's clock, which can lag behind Unix time.
   *
   * @param token the holder's fencing token
   * @param holder the holder's display name, such as {@code host:pid}; may be empty
   * @param fingerprint the holder's request hash, if it sent one
   * @param acquiredMs when the lease was granted
   * @param leaseUntilMs when the lease expires, unless it is renewed
   * @param leaseLeft the time until the lease expires; zero if it has expired
   * @param ttlUntilMs when the record expires if it is not completed, unless its lease lasts
   *     longer. Under the manual takeover policy, this time is never reached.
   * @param at the log position and time of the response
   */
  record Held(
      long token,
      String holder,
      Optional<String> fingerprint,
      long acquiredMs,
      long leaseUntilMs,
      Duration leaseLeft,
      long ttlUntilMs,
      At at)
      implements StoredRecord {}

  /**
   * The record of a key whose action has completed. Times are milliseconds on the cluster's clock,
   * which can lag behind Unix time.
   *
   * @param token the fencing token of the holder that completed the key
   * @param holder that holder's display name, such as {@code host:pid}; may be empty
   * @param fingerprint that holder's request hash, if it sent one
   * @param payload the stored result, a {@linkplain Payload#isMark placeholder} if it could not be
   *     stored, or null if the holder gave none
   * @param completedMs when the key was completed
   * @param expiresMs when the record expires, after which the action can run again
   * @param at the log position and time of the response
   */
  record Complete(
      long token,
      String holder,
      Optional<String> fingerprint,
      Payload payload,
      long completedMs,
      long expiresMs,
      At at)
      implements StoredRecord {}
}
