package tenure.spring;

import java.time.Duration;
import org.springframework.boot.convert.DurationStyle;
import tenure.InvalidArgumentException;

/** Durations in settings and annotations. */
public final class Durations {
  private Durations() {}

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
