package tenure.spring;

import java.time.Duration;
import org.springframework.boot.convert.DurationStyle;
import tenure.InvalidArgumentException;

/** Durations in settings and annotations. */
public final class Durations {
  private Durations() {}

  /** Refuses a lease that the cluster would refuse at each call. */
  public static Duration lease(Duration lease) {
    return within("lease", lease, Duration.ofMillis(2), Duration.ofDays(1), "2 ms to 1 d");
  }

  /** Refuses a ttl that the cluster would refuse at each call. */
  public static Duration ttl(Duration ttl) {
    return within("ttl", ttl, Duration.ofMillis(1), Duration.ofDays(3650), "1 ms to 3650 d");
  }

  /** The client rounds up to whole milliseconds. */
  private static Duration within(
      String field, Duration given, Duration least, Duration most, String range) {
    if (given.compareTo(least.minusMillis(1)) <= 0 || given.compareTo(most) > 0) {
      throw new InvalidArgumentException(field, "must be " + range);
    }
    return given;
  }

  /**
   * Reads Spring Boot's forms, such as {@code 30s} and {@code PT30S}. Unlike Boot, it does not take
   * {@code 30} for milliseconds, nor {@code 1M} for a minute: a ttl that short would go unnoticed.
   */
  public static Duration parse(String field, String text) {
    String trimmed = text.strip();
    try {
      if (!trimmed.matches("[+-]?\\d*[1-9]\\d*M?")) {
        return DurationStyle.detectAndParse(trimmed);
      }
    } catch (IllegalArgumentException malformed) {
      // The error below says more.
    }
    throw new InvalidArgumentException(
        field,
        "must be a number with a unit (ms, s, m, h or d), such as 30s, and is \"" + text + "\"");
  }
}
