package tenure;

import static java.util.Objects.requireNonNull;

import java.time.Duration;

/**
 * Thrown by {@code consume} if its {@linkplain Options#waitUpTo wait} has passed or its client has
 * closed, and the message is not done. This is not the message's fault: have the message delivered
 * again after {@link #delay()}, without counting an attempt. The cause is the last obstacle, such
 * as an {@link InProgressException} or an {@link UnavailableException}.
 *
 * <p>This class does not extend {@link TenureException}.
 */
public final class RetryLaterException extends RuntimeException {
  private static final long serialVersionUID = 1;

  private static final Duration DELAY_MIN = Duration.ofSeconds(1);
  private static final Duration DELAY_MAX = Duration.ofSeconds(5);

  private final Duration delay;

  /** Creates the exception from the delay before the next delivery, and the last obstacle. */
  public RetryLaterException(Duration delay, TenureException cause) {
    super("deliver the message again in " + delay.toMillis() + " ms: " + cause.getMessage(), cause);
    this.delay = requireNonNull(delay, "delay");
  }

  static RetryLaterException after(TenureException obstacle) {
    Duration delay =
        obstacle instanceof InProgressException held && !held.inProgress().expired()
            ? held.inProgress().retryAfter()
            : DELAY_MAX;
    long nanos = Math.clamp(delay.toNanos(), DELAY_MIN.toNanos(), DELAY_MAX.toNanos());
    return new RetryLaterException(Duration.ofNanos(nanos), obstacle);
  }

  /**
   * Returns how long to wait before the next delivery: the remaining time of another holder's
   * lease, limited to 1 to 5 seconds, and 5 seconds for any other cause.
   */
  public Duration delay() {
    return delay;
  }
}
