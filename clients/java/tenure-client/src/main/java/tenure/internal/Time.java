package tenure.internal;

import static java.util.Objects.requireNonNull;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import tenure.InvalidArgumentException;

/** Lengths of time, and the clock of this client. Every {@code long} time is in nanoseconds. */
public final class Time {
  public static final long MS = 1_000_000;
  public static final long SECOND = 1000 * MS;

  /** Sums of a few lengths must not overflow. */
  private static final Duration LONGEST = Duration.ofDays(50 * 365);

  private static final Path UPTIME = Path.of("/proc/uptime");
  private static final long START = System.nanoTime();

  private static volatile Reading last = read(0, null);

  /**
   * How far the time of day and the uptime were ahead of {@code nanoTime}, and the sleep so far.
   */
  private record Reading(long wallAhead, long uptimeAhead, long slept) {}

  private Time() {}

  /**
   * A monotonic clock that starts at zero. Unlike {@code nanoTime} on Linux, it goes on while the
   * machine sleeps, as a lease does. The uptime is only read when the time of day has jumped.
   */
  public static long now() {
    long awake = System.nanoTime() - START;
    Reading reading = last;
    if (Math.abs(System.currentTimeMillis() * MS - awake - reading.wallAhead) > SECOND) {
      reading = read(awake, reading);
      last = reading;
    }
    return awake + reading.slept;
  }

  private static Reading read(long awake, Reading before) {
    long wallAhead = System.currentTimeMillis() * MS - awake;
    try {
      String text = Files.readString(UPTIME);
      long uptime = (long) (Double.parseDouble(text.substring(0, text.indexOf(' '))) * SECOND);
      long ahead = uptime - (System.nanoTime() - START);
      long gained = before == null ? 0 : ahead - before.uptimeAhead;
      return new Reading(
          wallAhead, ahead, (before == null ? 0 : before.slept) + (gained > SECOND ? gained : 0));
    } catch (IOException | RuntimeException notLinux) {
      return before == null
          ? new Reading(wallAhead, Long.MAX_VALUE, 0)
          : new Reading(wallAhead, before.uptimeAhead, before.slept);
    }
  }

  public static Duration checked(String field, Duration length) {
    if (requireNonNull(length, field).isNegative()) {
      throw new InvalidArgumentException(field, "must not be negative");
    }
    return length;
  }

  public static long nanos(Duration length) {
    return (length.compareTo(LONGEST) > 0 ? LONGEST : length).toNanos();
  }

  /** For a node, which counts whole milliseconds. No lease or ttl gets shorter. */
  public static long millis(Duration length) {
    return (nanos(length) + MS - 1) / MS;
  }
}
