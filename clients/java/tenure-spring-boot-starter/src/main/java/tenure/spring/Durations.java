package tenure.spring;

import java.time.Duration;
import org.springframework.boot.convert.DurationStyle;
import tenure.InvalidArgumentException;

/**
 * Parses and validates the durations in the starter's properties and annotations, such as {@code
 * 30s} or {@code PT30S}.
 */
public final class Durations {
  private Durations() {}

  /**
   * Returns {@code lease} unchanged if it is a valid lease length, from 2 milliseconds to 1 day.
   * Otherwise throws {@link InvalidArgumentException}.
   */
  public static Duration lease(Duration lease) {
    return within("lease", lease, Duration.ofMillis(2), Duration.ofDays(1), "2 ms to 1 d");
  }

  /**
   * Returns {@code ttl} unchanged if it is a valid time to live for a stored result, from 1
   * millisecond to 3650 days. Otherwise throws {@link InvalidArgumentException}.
   */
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
   * Parses a duration in one of Spring Boot's formats, such as {@code 30s} or {@code PT30S}. Unlike
   * Boot, this method refuses a nonzero number without a unit, and the ambiguous {@code 1M}. It
   * then throws an {@link InvalidArgumentException} that names the setting {@code field}.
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
